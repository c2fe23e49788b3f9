-- A real PgBouncer in transaction mode. It is either installed, or unpacked in build/pgbouncer by scripts/setup.

local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

local M <const> = {}

local CONFIG <const> = [[
[databases]
* = host=127.0.0.1 port=%s user=mycorrizal
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 1
%s
]]

local START <const> = [[unpacked=$PWD/build/pgbouncer/usr
PATH=$PATH:/usr/sbin:$unpacked/sbin LD_LIBRARY_PATH=$(echo "$unpacked"/lib/*-linux-*) exec pgbouncer "$@"]]

--- Starts a pool with one server connection, which all clients share. The result is used like the server itself.
---@param server spec.postgres
---@param settings string? More lines for the configuration file.
---@return spec.postgres
function M.start(server, settings)
  local folder <const>, port <const> = helper.new_folder(), clusters.free_ports(1)[1]
  local user <const> = uv.getuid() == 0 and "user = nobody\n" or "" -- PgBouncer does not run as root.
  local config <const> = helper.write(folder .. "/pool.ini", CONFIG:format(server.port, port, user .. (settings or "")))
  local process <const> = helper.spawn { "bash", "-c", START, "-", config }
  helper.wait_until("PgBouncer to listen", 60, function()
    if process.status then error("PgBouncer did not start (scripts/setup provides it): " .. process.err) end
    return process.err:find("process up", 1, true)
  end)
  local function stop()
    process:kill "sigkill"
    process:wait_end()
    helper.remove(folder)
  end
  local pool <const> = { url = server.url:gsub(":%d+/", (":%d/"):format(port)), stop = stop }
  return setmetatable(pool, { __index = server, __close = stop })
end

return M
