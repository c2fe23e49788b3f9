-- Names and options are C strings inside the library, which treats a zero byte in them as a bug of its caller. The API
-- therefore rejects zero bytes, except in the fields that carry arbitrary data.

local M <const> = {}

local ZERO_BYTE_ALLOWED_FIELDS <const> = {
  key = true, keys = true, prefix = true, value = true, data = true, change = true, headers = true, record = true,
  edit = true, given = true, path = true, file = true, password = true, start = true, stop = true,
  element = true,
}

local function has_zero_byte(value)
  if type(value) ~= "table" then return type(value) == "string" and value:find("\0", 1, true) ~= nil end
  for _, item in pairs(value) do
    if has_zero_byte(item) then return true end
  end
  return false
end

--- Returns an error message if a field that is not in BINARY_FIELDS contains a zero byte.
---@param fields table<string, any> The parameters of a request, by name.
---@return string? message
function M.find_field_error(fields)
  for name, value in pairs(fields) do
    if not ZERO_BYTE_ALLOWED_FIELDS[name] and has_zero_byte(value) then
      return ("'%s' must not contain a zero byte"):format(name)
    end
  end
end

return M
