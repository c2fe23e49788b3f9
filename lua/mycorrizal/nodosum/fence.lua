-- Fencing tokens: an epoch that accompanies an operation, so that a former leader or lock holder is rejected.

local M <const> = {}

-- From incarnation 32,768 on, the cluster's epochs are negative in Lua. A negative number above this one is a mistake.
local NEGATIVE_EPOCH_MAX <const> = -(1 << 47)

--- A fencing token, which prevents a former leader or lock holder from changing data. Pass the token to an operation as
--- the option `fence`. The operation fails with EFENCED if the election or lock has since had a newer holder. It fails
--- with EUNAVAILABLE if the cluster has not issued that epoch yet. A primary that is behind the cluster's record of a
--- lock delays operations with its token until it has caught up. A semaphore's first permit has the name "lock/NAME",
--- and further permits have "lock/NAME/SLOT".
---@class myco.fence
---@field name string Name of an election, "lock/NAME" for a lock, or a name of your choice.
---@field epoch integer Number that increases with every new leader or lock holder.

--- Parses a fencing token of the form "NAME:EPOCH".
---@param word string
---@return { name: string, epoch: integer }?
---@return string? message
---@return string? code
function M.parse(word)
  local name, epoch = word:match("^(.+):(%-?%d+)$")
  epoch = math.tointeger(tonumber(epoch))
  if not name or not epoch or epoch <= 0 and epoch > NEGATIVE_EPOCH_MAX then
    return nil, ("invalid fencing token '%s': use NAME:EPOCH, with an epoch above 0"):format(word), "EINVAL"
  end
  return { name = name, epoch = epoch }
end

--- Returns the name and epoch of options.fence: a duty, an election, a lock, { name =, epoch = }, or "NAME:EPOCH".
---@param options table?
---@return string? name
---@return integer? epoch
function M.of(options)
  local fence = options and options.fence
  if fence == nil then return nil end
  if type(fence) == "string" then
    local parsed, message = M.parse(fence)
    if not parsed then error(message, 3) end
    fence = parsed
  end
  local held_epoch <const> = fence.held_epoch -- An election's state has the epoch of whichever node leads now.
  if type(fence.state) == "table" then fence = fence.state end
  local name, epoch = fence.fence or fence.name, held_epoch or fence.epoch
  if type(name) ~= "string" or math.type(epoch) ~= "integer" then
    error("the option `fence` must be a leadership (duty) object, a lock object, a table with `name` and `epoch`, or a "
      .. "string \"NAME:EPOCH\"", 3)
  end
  return name, epoch
end

--- Returns the committed epoch that has superseded this one, for an election or a held lock.
---@param node myco.node
---@param name string
---@param epoch integer
---@return integer? newer
function M.newer(node, name, epoch)
  for _, leader in ipairs(node:inspect "leaders" or {}) do
    if leader.subsystem == name and math.ult(epoch, leader.epoch) then return leader.epoch end
  end
  for _, lock in ipairs(node:inspect "locks" or {}) do
    for _, holder in ipairs(lock.holders) do
      if holder.fence == name and math.ult(epoch, holder.epoch) then return holder.epoch end
    end
  end
end

return M
