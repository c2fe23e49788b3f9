-- Replies in Redis' protocol, as the bytes that a client gets.

local M <const> = {}

---@param text string
function M.text(text) return ("+%s\r\n"):format(text) end

--- The first word is its code, which programs compare.
---@param message string
function M.error(message) return ("-%s\r\n"):format((message:gsub("[\r\n]+", " "))) end

---@param number integer
function M.integer(number) return (":%d\r\n"):format(number) end

---@param value string
function M.bytes(value) return ("$%d\r\n%s\r\n"):format(#value, value) end

---@param protocol integer
function M.null(protocol) return protocol == 3 and "_\r\n" or "$-1\r\n" end

--- Of replies.
---@param items string[]
function M.array(items) return ("*%d\r\n%s"):format(#items, table.concat(items)) end

---@param protocol integer
---@param items string[] replies
function M.set(protocol, items)
  return (protocol == 3 and "~%d\r\n%s" or "*%d\r\n%s"):format(#items, table.concat(items))
end

--- Of replies, a key and its value in turn; version 2 has a flat array in its place.
---@param protocol integer
---@param items string[]
function M.map(protocol, items)
  if protocol ~= 3 then return M.array(items) end
  return ("%%%d\r\n%s"):format(#items // 2, table.concat(items))
end

--- A list of strings as an array.
---@param values string[]
function M.strings(values)
  local items = {}
  for i, value in ipairs(values) do items[i] = M.bytes(value) end
  return M.array(items)
end

return M
