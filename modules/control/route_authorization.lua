-- What a route does by itself, and a command of pulse does, too: it takes the same rights, and stands in the same audit
-- log.

local gate <const> = require "mycorrizal.admin.authorize"
local problem <const> = require "control.error_response"

local M <const> = {}

local function asked_for(name, args) return { op = "command", name = name, args = args, flags = {} } end

--- Does it, if who asks may: act() gives an answer, or nil, message, code.
---@param node myco.node
---@param who myco.who
---@param name string of the command
---@param args table what it would be given
---@param act fun(): myco.http.answer?, string?, string?
---@param status integer? of an ECONFLICT
---@return myco.http.answer
function M.through(node, who, name, args, act, status)
  local answer <const>, message, code = gate.pass(node, { who = who }, asked_for(name, args), act)
  return answer or problem.new(code, message, code == "ECONFLICT" and status or nil)
end

--- Whether who asks may, at any time.
---@param node myco.node
---@param who myco.who
---@param name string
---@param args table
---@return fun(): boolean
function M.check(node, who, name, args)
  return function() return (gate.authorize(node, who, asked_for(name, args))) == true end
end

return M
