--- The result of a command that answers with a value: a string unchanged, anything else as JSON. A long one is sent
--- only as it was asked for, or the largest values would not fit into an answer.

local TWICE_MAX <const> = 1 << 20 -- bytes that are sent as value and as text

---@param item any
---@param flags table of the command
---@param text string? what people read instead of it
---@return table
return function(item, flags, text)
  text = text or type(item) == "string" and item or nil
  if not text or flags.json and #text > TWICE_MAX then return { value = item } end
  if #text > TWICE_MAX then return { bytes = text } end
  return { value = item, bytes = text }
end
