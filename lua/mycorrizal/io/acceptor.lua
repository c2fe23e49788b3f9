-- Accepts connections, and waits while the process has no free descriptor. runtime/platform/acceptor.h explains why
-- libuv's listen() is used only on Windows. Errors are strings in luv's form: "EADDRINUSE: …".

local core <const> = require "mycorrizal.core"
local platform <const> = require "mycorrizal.io.platform"
local uv <const> = require "luv"

local M <const> = {}

local BACKLOG <const> = 128
local RETRY_MS <const> = 100

local function close(handle)
  if not handle:is_closing() then handle:close() end
end

local function listen_with_libuv(server, new_handle, on_handle)
  local ok <const>, message <const> = server:listen(BACKLOG, function(failure)
    if failure then return end
    local handle <const> = new_handle()
    if server:accept(handle) then on_handle(handle) else handle:close() end
  end)
  if not ok then return nil, message end
  return function() close(server) end
end

local function listen_with_poll(server, new_handle, on_handle)
  local ok, message = server:getsockname() -- bind() defers EADDRINUSE to this call.
  if ok then ok, message = core.listen_socket(server:fileno(), BACKLOG) end
  if not ok then return nil, message end
  local poll <const>, poll_error <const> = uv.new_poll(server:fileno())
  if not poll then return nil, poll_error end
  local timer <const>, is_failing = assert(uv.new_timer()), false

  local function on_readable(failure)
    for _ = 1, BACKLOG do
      if failure or server:is_closing() then break end
      local descriptor
      descriptor, failure = core.accept_socket(server:fileno())
      if not descriptor then break end
      is_failing = false
      local handle <const> = new_handle()
      if handle:open(descriptor) then
        on_handle(handle)
      else
        handle:close()
        core.close_socket(descriptor)
      end
    end
    if not failure then return end
    if not is_failing then core.count_descriptor_shortage() end
    is_failing = true
    poll:stop()
    timer:start(RETRY_MS, 0, function() poll:start("r", on_readable) end)
  end

  poll:start("r", on_readable)
  return function()
    close(poll)
    close(timer)
    if server:is_closing() then return end
    core.release_listener(server:fileno())
    core.close_handle(server)
  end
end

--- Listens on a bound handle. Returns a function that stops listening and closes that handle.
---@param server uv.uv_tcp_t|uv.uv_pipe_t
---@param new_handle fun(): any Creates the handle for a connection.
---@param on_handle fun(handle: any)
---@return fun()? stop
---@return string? message
function M.listen(server, new_handle, on_handle)
  return (platform.is_windows and listen_with_libuv or listen_with_poll)(server, new_handle, on_handle)
end

return M
