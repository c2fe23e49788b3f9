-- Objects of S3, and of what speaks as S3 does: read as they come, and written. Pages, parts and errors are as the
-- Amazon S3 API Reference has them: ListObjectsV2, GetObject, PutObject, UploadPart, and "Error responses".

local address <const> = require "connectors.s3.address"
local destination <const> = require "connectors.s3.destination"
local form <const> = require "mycorrizal.workflow.form"
local names <const> = require "connectors.s3.names"
local source <const> = require "connectors.s3.source"

source.options = {
  prefix = { type = "string", address = true, doc = "what their keys begin with, as S3 has it: a folder ends in /" },
  match = {
    type = "string",
    doc = "a pattern of their names, with * ? [a-z] {a,b}; with a / in it, of whole keys, where ** is any folders",
  },
  every = { type = "duration", default = "1m", doc = "how often to look for new ones" },
  late = {
    type = "duration", default = "24h",
    doc = "how much later than others an upload may end that began before them; each object of that time takes "
      .. "16 bytes of the position",
  },
  record_max = { type = "size", default = 16 << 20, doc = "a longer line is a failed record" },
}
for name, option in pairs(form.options) do source.options[name] = option end

destination.options = {
  path = {
    type = "string", default = names.DEFAULT,
    doc = "what objects are called, below the URL's prefix: {date} {year} {month} {day} {hour} {minute} {time} (UTC), "
      .. "{workflow}, and {part}, by which they differ. .gz and .zst are compressed",
  },
  format = { type = "string", choices = { "jsonl", "csv" }, doc = "by the path's ending, without" },
  columns = { type = "list", doc = "of csv; without them, the fields of an object's first record" },
  separator = { type = "string", default = ",", doc = "of csv" },
  size = { type = "size", default = 64 << 20, doc = "a larger object is finished, and another one begins" },
  every = { type = "duration", default = "5m", doc = "the same by time" },
}
destination.batch = "256KiB"

for name, option in pairs(address.options) do source.options[name], destination.options[name] = option, option end

return {
  name = "s3", kind = "both",
  doc = "Records in objects of S3, and of stores that speak as it does.",
  source = source,
  destination = destination,
}
