-- What a command puts in the place of something else: that takes the right to what was there, too.

local M <const> = {}

--- Whether who asks may replace what waits under this id.
---@param context table of a command
---@param method string
---@param id string
---@param schedule boolean?
---@return true?
---@return string? message
---@return string? code
function M.may(context, method, id, schedule)
  local subject, message, code = context.node.cytoplasm:scheduled_subject(id, schedule)
  if subject then return context.may("cytoplasm", method, subject) end
  if message then return nil, message, code end
  return true
end

return M
