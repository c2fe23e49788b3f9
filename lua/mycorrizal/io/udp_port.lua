-- Binds and closes UDP handles, so that a port can be bound again while a child process has a copy of the old socket.
-- runtime/platform/port.h explains why.

local core <const> = require "mycorrizal.core"

local M <const> = {}

--- Binds a handle, and returns what luv's bind() returns.
---@param handle uv.uv_udp_t
---@param address { host: string, port: integer }
---@param flags table?
---@return integer?
---@return string? message
function M.bind(handle, address, flags)
  local ok, message, errno = handle:bind(address.host, address.port, flags)
  if errno == "EADDRINUSE" then
    core.share_released_port(handle:fileno(), address.port)
    ok, message = handle:bind(address.host, address.port, flags)
    core.share_released_port(handle:fileno(), 0)
  end
  if ok then core.own(handle:fileno()) end
  return ok, message
end

--- Closes a handle, unless it is already closing.
---@param handle uv.uv_udp_t
function M.close(handle)
  if handle:is_closing() then return end
  core.release_udp((handle:fileno()))
  core.close_handle(handle)
end

return M
