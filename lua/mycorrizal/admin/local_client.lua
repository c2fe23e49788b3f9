-- A client of this node's admin server within the node itself, on behalf of somebody: what asks by it (the control
-- module) has the rights of whom it asks for, here and at the other nodes, and stands in the same audit logs.

local gate <const> = require "mycorrizal.admin.authorize"
local kept <const> = require "mycorrizal.admin.connection_pool"
local loop <const> = require "mycorrizal.io.loop"
local requests <const> = require "mycorrizal.admin.requests"

local M <const> = {}

---@class myco.inside : pulse.client
---@field who myco.who
---@field private node myco.node
---@field private stays boolean?
local Inside <const> = {}
Inside.__index = Inside

--- As pulse.client's.
---@param request table
---@param on_part fun(part: table)?
---@return table? reply
---@return string? message
---@return string? code
function Inside:request(request, on_part)
  return gate.pass(self.node, self, request, function()
    return requests[request.op]({
      node = self.node, who = self.who, tunnels = self.node.tunnels, stays = self.stays,
      tell = on_part or function() end,
    }, request)
  end)
end

--- A client of another member, always by way of this node: by its own address it would be somebody else who asks.
---@param member { id: string }
---@return pulse.client?
---@return table|string hello or a message
---@return string? code
function Inside:reach(member)
  return kept.of(self.node):reach(member.id, self.who)
end

--- What was asked ends with the task that asked it.
function Inside.cancel() end

function Inside.close() end

--- Runs a command as `pulse` does: also those that ask several nodes. What it tells item by item is a list here, unless
--- somebody takes them.
---@param definition myco.command
---@param args table
---@param flags table
---@param is_here boolean? only what the node itself does of it
---@param on_item fun(item: table)?
---@return table? result
---@return string? message
---@return string? code
function Inside:run(definition, args, flags, is_here, on_item)
  local items <const> = {}
  local result, message, code
  local take = on_item or function(item) items[#items + 1] = item end
  if definition.client and not is_here then
    local function silent() end
    if definition.flags and definition.flags.json then flags.json = true end -- who asks has no terminal
    result, message, code = definition.client(
      { client = self, now_ms = loop.now_ms, note = silent, show = take, emit = take }, args, flags)
  else
    local reply
    reply, message, code = self:request({ op = "command", name = definition.name, args = args, flags = flags },
      function(part) take(part.item) end)
    result = reply and reply.result
  end
  if result and result.items then result.value = items end
  return result, message, code
end

---@param node myco.node
---@param who myco.who
---@param stays boolean? who goes on looking: what is from a moment ago will do
---@return myco.inside
function M.new(node, who, stays)
  return setmetatable({ node = node, who = who, stays = stays }, Inside)
end

return M
