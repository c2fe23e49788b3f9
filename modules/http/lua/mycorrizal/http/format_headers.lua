-- Formats the headers that a handler returns as lines of a response.

-- Only the server may specify where a body ends.
local FRAMING_HEADERS <const> = { ["content-length"] = true, ["transfer-encoding"] = true }

---@param headers table<string, string|string[]>?
---@return string
return function(headers)
  local lines = {}
  for name, values in pairs(headers or {}) do
    for _, value in ipairs(type(values) == "table" and values or { values }) do
      if not name:find("^[%w_-]+$") or tostring(value):find("[%z\1-\8\10-\31\127]") then
        error(("the header '%s' has an invalid name, or control characters in its value"):format(name), 0)
      end
      if not FRAMING_HEADERS[name:lower()] then lines[#lines + 1] = ("%s: %s\r\n"):format(name, value) end
    end
  end
  table.sort(lines)
  return table.concat(lines)
end
