-- Converts between records and the bytes that a septum or a stream stores. A record that is stored as a table loses
-- nothing for the workflow that reads it (record_lua/packed_records.c).

local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

--- Iterates over a batch. Each step returns a record's fields, its row number, and the bytes to store.
---@param batch myco.record.batch
---@param value_format "table"|"json"
---@return fun(): table?, integer?, string?
function M.each(batch, value_format)
  local rows <const> = batch:rows()
  local encoded <const> = value_format == "table" and batch:packed() or batch:sample(1, batch:count())
  return function()
    local fields <const>, row <const> = rows()
    return fields, row, encoded[row]
  end
end

--- Converts stored bytes to a record, as record_encoding.line() does. After parsing, call batch:restore_types().
---@param engine myco.record.engine
---@param bytes any A control plane of an earlier version sends a daemon the decoded value instead.
---@param extra_fields table<string, string|number>?
---@return string line
function M.line(engine, bytes, extra_fields)
  if type(bytes) ~= "string" then return record_encoding.line(bytes, extra_fields) end
  return record_encoding.line(engine:unpack(bytes) or value.decode(bytes), extra_fields)
end

return M
