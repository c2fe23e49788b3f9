-- Converts between stored bytes and what `pulse value` shows and accepts: a string, or a Lua value written as JSON.

local json <const> = require "mycorrizal.json"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

local LUA_VALUE_BYTES_MAX <const> = 1 << 20 -- Decoding a larger Lua value would block the event loop.

---@class myco.browse.content
---@field value string The string, or the JSON of a Lua value.
---@field size integer The number of stored bytes.
---@field is_lua boolean?
---@field is_partial boolean? `value` is truncated, or omits what JSON cannot express. It must not be written back.

--- Returns at most `size` bytes of a string, without splitting a UTF-8 character.
---@param bytes string
---@param size integer
---@return string
function M.truncate(bytes, size)
  if #bytes <= size then return bytes end
  local prefix <const> = bytes:sub(1, size)
  local _, invalid_at = utf8.len(prefix)
  return invalid_at and invalid_at > size - 3 and prefix:sub(1, invalid_at - 1) or prefix
end

local function is_identical(a, b)
  if type(a) ~= "table" or type(b) ~= "table" then return a == b end
  for key, item in pairs(a) do
    if not is_identical(item, b[key]) then return false end
  end
  return true
end

--- Describes stored bytes with at most `size_max` bytes.
---@param bytes string
---@param size_max integer
---@return myco.browse.content
function M.describe(bytes, size_max)
  local item = bytes
  if #bytes <= LUA_VALUE_BYTES_MAX then item = value.decode(bytes) end
  local is_lua <const> = type(item) ~= "string"
  local text <const> = is_lua and json.encode_exact(item) or item
  local is_partial <const> = #text > size_max or is_lua and not is_identical(item, json.restore((json.decode(text))))
  return { value = M.truncate(text, size_max), size = #bytes, is_lua = is_lua or nil, is_partial = is_partial or nil }
end

--- Returns the bytes to store for a string, or for the JSON of a Lua value.
---@param text string
---@param is_lua boolean?
---@return string? bytes
---@return string? message
---@return string? code
function M.encode(text, is_lua)
  if not is_lua then return value.encode_string(text) end
  local item <const>, message = json.decode_exactly(text)
  if message then return nil, "cannot store this JSON as a Lua value: " .. message, "EINVAL" end
  return value.encode(json.restore(item))
end

return M
