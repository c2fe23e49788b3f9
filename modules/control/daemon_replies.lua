-- The endpoint to which daemons send the output of remote commands (see mycorrizal.daemon.remote_commands).
--
--     POST /daemons/NAME/asks/ID   { items, over, result, message, code }   ← { listens }

local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local error_response <const> = require "control.error_response"
local json <const> = require "mycorrizal.json"
local json_response <const> = require "control.json_response"
local remote_commands <const> = require "mycorrizal.fleet.remote_commands"

local M <const> = {}

---@param node myco.node
---@param request myco.http.request
---@return myco.http.answer
function M.handle(node, request)
  local fleet <const>, message, code = daemon_registry.open(node)
  if not fleet then return error_response.new(code, message) end
  local ticket <const> = (request.headers.authorization or ""):match "^Bearer (%S+)$"
  local daemon <const>, auth_error, auth_code = fleet:authenticate(request.params.name, ticket or "")
  if not daemon then return error_response.new(auth_code, auth_error) end
  local output_part <const> = json.restore((json.decode(request.body)))
  if type(output_part) ~= "table" then return error_response.new("EINVAL", "the request body is not a JSON object") end
  output_part.id, output_part.daemon = request.params.id, daemon.name
  local command_relay <const>, open_error, open_code = remote_commands.for_node(node)
  if not command_relay then return error_response.new(open_code, open_error) end
  return json_response { listens = command_relay:forward_output(output_part) }
end

return M
