-- The `file` connector follows growing files as a source, and writes files as a destination. This file has its options.

local confinement <const> = require "mycorrizal.connector.confinement"
local field_template <const> = require "mycorrizal.connector.field_template"
local file_destination <const> = require "connectors.file.destination"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local hive_partitions <const> = require "mycorrizal.connector.hive_partitions"
local input_paths <const> = require "mycorrizal.connector.input_paths"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local moved_positions <const> = require "connectors.file.moved_positions"
local multiline <const> = require "mycorrizal.connector.multiline"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local source <const> = require "connectors.file.source"
local templated_destination <const> = require "connectors.file.templated_destination"
local workbook_source <const> = require "connectors.file.workbook_source"

source.near = "machine"
source.options = {
  follow_links = confinement.OPTION,
  path = {
    type = "list", required = true, address = true,
    doc = "file path or glob pattern (* ? [a-z] ** {a,b}) to read, or a list of these",
  },
  exclude = {
    type = "list",
    doc = "glob patterns of files to leave out; a pattern without a slash is compared with the file's name",
  },
  mode = {
    type = "string", default = "follow", choices = { "follow", "whole" },
    doc = "follow: read what is appended, across log rotation; whole: read each file when it is complete, and again "
      .. "whenever its content changes",
  },
  min_age = {
    type = "duration", default = "2s", doc = "with mode = whole, how long a file must be unchanged before it is read",
  },
  rotated_to = {
    type = "list", address = true,
    doc = "directories to which log rotation moves old files (logrotate's olddir); not needed for the log's own "
      .. "directory or its subdirectories",
  },
  container = {
    type = "boolean", default = false,
    doc = "read the files as container logs (Kubernetes CRI or Docker json-file format), and rejoin lines that the "
      .. "container runtime split",
  },
  partitions = hive_partitions.OPTION,
  sheet = { type = "string", doc = "name of the Excel worksheet to read (default: the first visible sheet)" },
  record_max = {
    type = "size", default = 16 << 20, doc = "maximum line length; a longer line becomes a failed record",
  },
}
for name, option in pairs(format_detection.options) do source.options[name] = option end
source.options.format = format_detection.FORMAT_WITH_PARQUET
for name, option in pairs(multiline.options) do source.options[name] = option end

local function open_source(options, context)
  input_paths.warn_of_mistakes(options.path, context)
  return source.open(options, moved_positions.translate(options.path, context))
end

-- Forwards each call to templated_destination.lua if the option `template` is set, and otherwise to destination.lua.
local destination <const> = { near = "machine", one_writer = true }
local function choose_destination(options) return options.template and templated_destination or file_destination end
for _, name in ipairs { "open", "would" } do
  destination[name] = function(options, ...) return choose_destination(options)[name](options, ...) end
end
for _, name in ipairs { "write", "flush", "due", "stored", "close" } do
  destination[name] = function(handle, ...) return choose_destination(handle.options)[name](handle, ...) end
end
function destination.urgent(handle) return handle.options.template and templated_destination.urgent(handle) end

destination.options = {
  follow_links = confinement.OPTION,
  path = {
    type = "string", required = true, address = true, doc = "path of the output file; its directory must exist",
  },
  format = {
    type = "string", choices = { "jsonl", "csv", "xlsx", "parquet" },
    doc = "output format (default: the format of an existing file; for a new file, csv, xlsx or parquet if the name "
      .. "says so, otherwise jsonl)",
  },
  template = field_template.OPTION,
  zone = field_template.ZONE_OPTION,
  unit = field_template.UNIT_OPTION,
  max_open = {
    type = "integer", default = 64, min = 1, max = 512,
    doc = "maximum number of output files that are open at once when `template` is set; the least recently used file "
      .. "is closed first",
  },
  schema_changes = parquet_spool.CHANGES_OPTION,
  guard_formulas = record_encoding.GUARD_OPTION,
  columns = {
    type = "list",
    doc = "columns to write to a CSV, Excel or Parquet file (default: the fields of the first record; for Parquet, all "
      .. "fields)",
  },
  separator = {
    type = "string",
    doc = "column separator for CSV output (default: the separator that the existing file uses; for a new file, a tab "
      .. "for .tsv, otherwise a comma)",
  },
  size = {
    type = "size", default = 0,
    doc = "size at which the file is rotated (renamed with a timestamp, and replaced by a new file); 0 disables "
      .. "rotation by size",
  },
  every = {
    type = "duration", default = 0, doc = "interval at which the output file is rotated; 0 disables rotation by time",
  },
  whole = {
    type = "boolean", default = false,
    doc = "make each output file visible only once it is completely written; Excel and Parquet files are always "
      .. "written this way",
  },
}

destination.batch, destination.returns = "512KiB", true

return {
  name = "file", title = "Files", kind = "both",
  doc = "Reads records from files, following growth and rotation, or writes records to files.",
  source = hive_partitions.wrap(multiline.wrap(workbook_source.wrap(merge_tables(source, { open = open_source }))),
    function(_, position) return position.path end),
  destination = destination,
}
