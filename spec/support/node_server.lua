-- A real Node.js HTTP server for specs, on 127.0.0.1.

local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local json <const> = require "mycorrizal.json"

local M <const> = {}

---@class spec.node_server
---@field url string
---@field private process myco.process
local Server <const> = {}
Server.__index = Server

--- Returns the requests that arrived since the last call.
---@return { method: string, target: string, headers: table<string, string>, body: string, port: integer }[]
function Server:requests() return (assert(json.decode(assert(http.request("GET", self.url .. "/.requests")).body))) end

function Server:close()
  self.process:kill "sigkill"
  self.process:wait_end()
end
Server.__close = Server.close

--- Starts a server.
---@param handler string JavaScript that handles a request. It can use `request`, `response`, `url`, `body`, `zlib`,
--- `json(value, status, headers)`, and the object `state`, which all requests share.
---@return spec.node_server
function M.start(handler)
  local process <const> = helper.spawn { "node", "spec/support/http_servers/server.js", handler }
  local url <const> = helper.wait_until("Node.js to listen", 60, function()
    if process.status then error("Node.js did not start: " .. process.err) end
    return process.out:match "^(%S+)\n"
  end)
  return setmetatable({ url = url, process = process }, Server)
end

return M
