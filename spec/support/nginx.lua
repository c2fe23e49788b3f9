-- A real nginx for specs, on 127.0.0.1. It is either installed, or unpacked in build/nginx by scripts/setup.

local certificates <const> = require "spec.support.certificates"
local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"

local M <const> = {}

local CONFIG <const> = [[
daemon off; master_process off; pid FOLDER/nginx.pid; events {}
http {
  log_format timed '$server_port $request_method $uri $status $request_time'; access_log FOLDER/access.log timed;
  client_body_temp_path FOLDER/temp; proxy_temp_path FOLDER/temp; fastcgi_temp_path FOLDER/temp;
  uwsgi_temp_path FOLDER/temp; scgi_temp_path FOLDER/temp;
  ssl_certificate FOLDER/localhost/node.pem; ssl_certificate_key FOLDER/localhost/node.key;
  SERVERS
}]]

---@class spec.nginx
---@field ports table<string, integer> The port of each server.
---@field ca string The CA of the certificate, which is valid for localhost.
---@field private folder string
---@field private process myco.process
local Nginx <const> = {}
Nginx.__index = Nginx

--- Returns the contents of "access.log" or "error.log".
---@param name string
---@return string
function Nginx:log(name)
  local file <close> = io.open(self.folder .. "/" .. name)
  return file and file:read "a" or ""
end

function Nginx:close()
  self.process:kill "sigkill"
  self.process:wait_end()
  helper.remove(self.folder)
end

--- Starts nginx.
---@param servers table<string, string> The directives of each server, by name. LISTEN stands for its address.
---@param shared string? Directives for all servers, such as upstream blocks.
---@return spec.nginx
function M.start(servers, shared)
  local folder <const>, ports, blocks = helper.new_folder(), {}, { shared }
  certificates.make(folder, "localhost")
  for name, directives in pairs(servers) do
    ports[name] = clusters.free_ports(1)[1]
    blocks[#blocks + 1] = ("server { %s }"):format((directives:gsub("LISTEN", "listen 127.0.0.1:" .. ports[name])))
  end
  local config <const> = CONFIG:gsub("%u%u+", { FOLDER = folder, SERVERS = table.concat(blocks, "\n") })
  local process <const> = helper.spawn {
    "bash", "-c", 'PATH=$PATH:/usr/sbin:$PWD/build/nginx/usr/sbin exec nginx "$@"', "-",
    "-c", helper.write(folder .. "/nginx.conf", config), "-e", folder .. "/error.log",
  }
  helper.wait_until("nginx to listen", 20, function()
    if process.status then error("nginx did not start (scripts/setup provides it): " .. process.err) end
    local file <close> = io.open(folder .. "/nginx.pid") -- written after the ports are bound
    return file ~= nil
  end)
  return setmetatable({ ports = ports, ca = folder .. "/ca.pem", folder = folder, process = process }, Nginx)
end

return M
