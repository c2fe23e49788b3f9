-- The options of the `http-poll` source.

local format_detection <const> = require "mycorrizal.connector.format_detection"
local http_endpoint <const> = require "mycorrizal.connector.http_endpoint"

local OPTIONS <const> = {
  url = { type = "string", required = true, address = true, doc = "URL to poll, starting with http:// or https://" },
  every = { type = "duration", default = "1m", min = 0.1, doc = "polling interval" },
  by = { type = "string", doc = "field whose value increases with each new record, such as an ID or a timestamp" },
  since = {
    type = "string",
    doc = "name of the query parameter that tells the API where to resume; each poll sets it to the highest value read "
    .. "so far in the field that `by` names",
  },
  next = {
    type = "string",
    doc = "response field, such as meta.next, that holds the URL or the cursor of the next page (default: use the Link "
      .. "header)",
  },
  page = {
    type = "string",
    doc = "name of the query parameter that selects the next page; it carries the cursor (see `next` and "
      .. "`cursor`), or the page number or offset (see `paging`)",
  },
  cursor = {
    type = "string",
    doc = "record field, such as id, whose value in the last record of a page is the cursor of the next page; the "
      .. "cursor is sent in the query parameter that `page` names",
  },
  paging = {
    type = "string", choices = { "number", "offset" },
    doc = "how pages are requested: 'number' sends a page number, and 'offset' sends a record offset, in the query "
      .. "parameter that `page` names. The poll ends at the first empty page",
  },
  partial = {
    type = "boolean",
    doc = "let a poll end at a response that announces more pages or records, instead of stopping the workflow "
      .. "(default: false)",
  },
  unique = {
    type = "string",
    doc = "field that uniquely identifies a record, used to tell apart records that have the same value in the `by` "
      .. 'field (default: whole records are compared, unless `by` is "id")',
  },
  page_max = { type = "size", default = "16MiB", max = 48 << 20, doc = "maximum size of one response page" },
}
for name, option in pairs(format_detection.options) do OPTIONS[name] = option end
for name, option in pairs(http_endpoint.options) do OPTIONS[name] = option end

return OPTIONS
