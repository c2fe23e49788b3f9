-- An in-process client of this node's admin server, for the control module. Requests are made on behalf of a user: on
-- every node, they have that user's permissions and are audited under that user's name.

local authorize <const> = require "mycorrizal.admin.authorize"
local connection_pool <const> = require "mycorrizal.admin.connection_pool"
local loop <const> = require "mycorrizal.io.loop"
local requests <const> = require "mycorrizal.admin.requests"
local run_on_node <const> = require "mycorrizal.command.run_on_node"

local M <const> = {}

---@class myco.local_client : pulse.client
---@field who myco.who
---@field private node myco.node
---@field private stays boolean? True if the caller polls repeatedly, so that slightly stale results are acceptable.
local LocalClient <const> = {}
LocalClient.__index = LocalClient

--- Sends a request and returns its reply, like pulse.client:request().
---@param request table
---@param on_part fun(part: table)?
---@return table? reply
---@return string? message
---@return string? code
function LocalClient:request(request, on_part)
  return authorize.run(self.node, self, request, function()
    return requests[request.op]({
      node = self.node, who = self.who, tunnels = self.node.tunnels, stays = self.stays,
      tell = function(part) if on_part then on_part(part) end end,
    }, request)
  end)
end

--- Returns a client of another member. It always tunnels through this node, because a direct connection would not carry
--- the user's identity.
---@param member { id: string }
---@return pulse.client?
---@return table|string hello or an error message
---@return string? code
function LocalClient:reach(member)
  return connection_pool.for_node(self.node):reach(member.id, self.who)
end

--- Does nothing, because a request is cancelled together with the task that made it.
function LocalClient.cancel() end

function LocalClient.close() end

--- Runs a command as `pulse` does, even across nodes. Streamed items go to `on_item`, or else are returned as a list.
---@param definition myco.command
---@param args table
---@param flags table
---@param is_local boolean? Run only the part of the command that executes on this node.
---@param on_item fun(item: table)?
---@return table? result
---@return string? message
---@return string? code
function LocalClient:run(definition, args, flags, is_local, on_item)
  local items <const> = {}
  local result, message, code
  local add_item = on_item or function(item) items[#items + 1] = item end
  if definition.client and not is_local then
    local function ignore() end
    if definition.flags and definition.flags.json then flags.json = true end -- The caller is a program, not a person.
    result, message, code = definition.client(
      { client = self, now_ms = loop.now_ms, note = ignore, show = add_item, emit = add_item }, args, flags)
  else
    result, message, code = run_on_node(self, { name = definition.name, args = args, flags = flags }, add_item)
  end
  if result and result.items then result.value = items end
  return result, message, code
end

---@param node myco.node
---@param who myco.who
---@param stays boolean? The caller polls repeatedly, so slightly stale results are acceptable.
---@return myco.local_client
function M.new(node, who, stays)
  return setmetatable({ node = node, who = who, stays = stays }, LocalClient)
end

return M
