-- Files: read as they grow, and written.

local confinement <const> = require "mycorrizal.connector.confinement"
local destination <const> = require "connectors.file.destination"
local form <const> = require "mycorrizal.connector.format_detection"
local source <const> = require "connectors.file.source"

source.near = "machine"
source.options = {
  follow_links = confinement.OPTION,
  path = {
    type = "list", required = true, address = true,
    doc = "file path or glob pattern (* ? [a-z] ** {a,b}) to read, or a list of these",
  },
  sheet = { type = "string", doc = "name of the Excel worksheet to read (default: the first visible sheet)" },
  record_max = {
    type = "size", default = 16 << 20, doc = "maximum line length; a longer line becomes a failed record",
  },
}
for name, option in pairs(form.options) do source.options[name] = option end

destination.near = "machine"
destination.options = {
  follow_links = confinement.OPTION,
  path = {
    type = "string", required = true, address = true, doc = "path of the output file; its directory must exist",
  },
  format = {
    type = "string", choices = { "jsonl", "csv", "xlsx" },
    doc = "output format (default: xlsx if the path ends in .xlsx, otherwise jsonl)",
  },
  columns = {
    type = "list", doc = "columns to write to a CSV or Excel file (default: the fields of the first record)",
  },
  separator = { type = "string", default = ",", doc = "column separator for CSV output" },
  size = {
    type = "size", default = 0,
    doc = "size at which the file is rotated (renamed with a timestamp, and replaced by a new file); 0 disables "
      .. "rotation by size",
  },
  every = { type = "duration", default = 0, doc = "interval at which the file is rotated; 0 disables this" },
  whole = {
    type = "boolean", default = false,
    doc = "make a file visible only when it is complete; Excel files are always written this way",
  },
}

destination.batch, destination.returns = "512KiB", true

return {
  name = "file", title = "Files", kind = "both",
  doc = "Reads records from files, following growth and rotation, or writes records to files.",
  source = source,
  destination = destination,
}
