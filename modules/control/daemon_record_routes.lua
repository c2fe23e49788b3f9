-- The endpoints through which daemons write to the cluster's streams and septa (see mycorrizal.daemon.forward_records):
--
--     POST /daemons/NAME/streams/STREAM   MessagePack { after, messages, proof }   ← { mark, credit, safe, proof }
--     POST /daemons/NAME/septa/SEPTUM     the same
--
-- The endpoint through which they read streams (see mycorrizal.daemon.cluster_sources):
--
--     POST /daemons/NAME/reads/streams/STREAM   MessagePack { verb, … }   ← MessagePack

local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local error_response <const> = require "control.error_response"
local json_response <const> = require "control.json_response"
local msgpack <const> = require "mycorrizal.msgpack"
local receive_records <const> = require "mycorrizal.fleet.receive_records"
local serve_reads <const> = require "mycorrizal.fleet.serve_reads"
local wait_while_connected <const> = require "control.wait_while_connected"

local M <const> = {}

---@class control.record_routes
---@field private node myco.node
---@field private receiver myco.fleet.receiver?
local RecordRoutes <const> = {}
RecordRoutes.__index = RecordRoutes

local function get_record_receiver(self)
  if self.receiver then return self.receiver end
  local fleet, message, code = daemon_registry.open(self.node)
  if not fleet then return nil, message, code end
  self.receiver, message, code = receive_records.new(self.node, fleet)
  return self.receiver, message, code
end

-- Returns the authenticated daemon, the decoded body and the record receiver; or nil and an error response.
local function parse_request(self, request)
  local receiver, message, code = get_record_receiver(self)
  if not receiver then return nil, error_response.new(code, message) end
  local ticket = (request.headers.authorization or ""):match "^Bearer (%S+)$"
  local daemon
  daemon, message, code = receiver.fleet:authenticate(request.params.name, ticket or "")
  if not daemon then return nil, error_response.new(code, message) end
  local body = msgpack.unpack(request.body)
  if type(body) ~= "table" then
    return nil, error_response.new("EPROTO", "the request body is not a MessagePack map")
  end
  request.body = ""
  return daemon, body, receiver
end

---@param kind "streams"|"septa"
---@param request myco.http.request
---@return myco.http.answer
function RecordRoutes:handle_write(kind, request)
  local daemon, body, receiver = parse_request(self, request)
  if not daemon then return body end
  local result, message, code = receiver:receive(daemon, kind .. "/" .. request.params.part, body)
  if not result then return error_response.new(code, message) end
  return json_response(result)
end

---@param request myco.http.request
---@return myco.http.answer
function RecordRoutes:handle_read(request)
  local daemon, body, receiver = parse_request(self, request)
  if not daemon then return body end
  local value, message, code = receiver:may_read(daemon, request.params.part)
  if not value then return error_response.new(code, message) end
  value, message, code = wait_while_connected(request, serve_reads.execute_read, self.node, request.params.part, body)
  if value == nil then return error_response.new(code, message) end
  return { headers = { ["Content-Type"] = "application/msgpack", ["Cache-Control"] = "no-store" },
    body = assert(msgpack.pack(value)) }
end

---@param node myco.node
---@return control.record_routes
function M.new(node) return setmetatable({ node = node }, RecordRoutes) end

return M
