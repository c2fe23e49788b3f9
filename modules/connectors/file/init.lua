-- Files: read as they grow, and written.

local destination <const> = require "connectors.file.destination"
local form <const> = require "mycorrizal.workflow.form"
local source <const> = require "connectors.file.source"

source.near = "machine"
source.options = {
  path = {
    type = "list", required = true, address = true,
    doc = "where they lie: a path, or a pattern with * ? [a-z] ** {a,b}; or several",
  },
  sheet = { type = "string", doc = "of a workbook: its name; without it the first that is shown" },
  record_max = { type = "size", default = 16 << 20, doc = "a longer line is a failed record" },
}
for name, option in pairs(form.options) do source.options[name] = option end

destination.near = "machine"
destination.options = {
  path = { type = "string", required = true, address = true, doc = "where it is to lie; its folder must be there" },
  format = {
    type = "string", choices = { "jsonl", "csv", "xlsx" },
    doc = "how records are written. Default: jsonl; and xlsx, a workbook, where the path ends so",
  },
  columns = { type = "list", doc = "of a table or a workbook; without them, the fields of the first record" },
  separator = { type = "string", default = ",", doc = "of csv" },
  size = { type = "size", default = 0, doc = "a full file gets its time into its name, and another one begins" },
  every = { type = "duration", default = 0, doc = "the same by time" },
  whole = { type = "boolean", default = false, doc = "a file is seen only once it is finished, as a workbook always" },
}

destination.batch, destination.returns = "512KiB", true

return {
  name = "file", title = "Files", kind = "both",
  doc = "Records in files: read as they grow and are rotated, or written.",
  source = source,
  destination = destination,
}
