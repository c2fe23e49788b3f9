-- Sockets that have a path, and that only their owner can open. socket.lua makes streams of them.
--
-- On POSIX systems, the path is a Unix socket. On Windows, it is a file that contains the name of a named pipe. The
-- name is random, so that no other user can create the pipe first. Errors are strings in luv's form: "ENOENT: …".

local acceptor <const> = require "mycorrizal.io.acceptor"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local platform <const> = require "mycorrizal.io.platform"
local uv <const> = require "luv"

---@class myco.io.local_socket
---@field exists fun(path: string): boolean Returns whether a socket is at the path. Its server may have died.
---@field connect fun(pipe: uv.uv_pipe_t, path: string, callback: fun(message: string?)): any, string?
---@field listen fun(path: string, on_pipe: fun(pipe: uv.uv_pipe_t)): fun()?, string? Returns a function that stops it.

local PIPE_PREFIX <const> = [[\\.\pipe\]]
local PIPE_NAME_MAX <const> = 256

-- Returns the name of the pipe, if the file at `path` contains one.
local function read_pipe_name(path)
  local descriptor <const>, message <const> = uv.fs_open(path, "r", 0)
  if not descriptor then return nil, message end
  local name <const>, read_error <const> = uv.fs_read(descriptor, PIPE_NAME_MAX, 0)
  uv.fs_close(descriptor)
  if not name then return nil, read_error end
  if name:sub(1, #PIPE_PREFIX) ~= PIPE_PREFIX then return nil, "ECONNREFUSED" end
  return name
end

-- ── Unix sockets ──

---@class myco.io.unix_socket: myco.io.local_socket
local unix <const> = {}

-- The size of sun_path, less its terminator. libuv would silently truncate a longer path.
local PATH_MAX <const> = platform.name == "linux" and 107 or 103

local function file_type(path) return (uv.fs_stat(path) or {}).type end

function unix.exists(path) return file_type(path) == "socket" end

-- Returns a path of the same socket that fits into sun_path, and a function to call when that path is no longer needed.
-- On Linux, /proc gives an open directory a short name.
local function shorten(path)
  if #path <= PATH_MAX then return path, function() end end
  local directory <const>, name <const> = path:match "^(.*/)([^/]+)$"
  if not directory or not uv.fs_stat "/proc/self/fd" then return nil, "ENAMETOOLONG" end
  local descriptor <const>, message <const> = uv.fs_open(directory, "r", 0)
  if not descriptor then return nil, message end
  local short_path <const> = ("/proc/self/fd/%d/%s"):format(descriptor, name)
  if #short_path <= PATH_MAX then return short_path, function() uv.fs_close(descriptor) end end
  uv.fs_close(descriptor)
  return nil, "ENAMETOOLONG"
end

function unix.connect(pipe, path, callback)
  local short_path <const>, release <const> = shorten(path)
  if not short_path then return nil, release --[[@as string]] end
  local request <const>, message <const> = pipe:connect(short_path, callback)
  release()
  return request, message
end

function unix.listen(path, on_pipe)
  -- libuv deletes the short path when the server closes, so that path must stay valid until then.
  local short_path <const>, release <const> = shorten(path)
  if not short_path then return nil, release --[[@as string]] end
  -- The caller has locked the directory, so a socket in it is stale. A server on Windows may have left it.
  if unix.exists(path) or file_type(path) == "file" and read_pipe_name(path) then uv.fs_unlink(path) end
  local server <const> = uv.new_pipe(false)
  local stop
  local is_bound, message = server:bind(short_path)
  if is_bound then
    uv.fs_chmod(path, 384) -- 0600, before anybody can connect
    stop, message = acceptor.listen(server, function() return uv.new_pipe(false) end, on_pipe)
  end
  if not stop then
    server:close()
    release()
    return nil, message
  end
  core.own(server:fileno())
  return function()
    if server:is_closing() then return end
    stop()
    release()
    uv.fs_unlink(path)
  end
end

-- ── Named pipes ──

---@class myco.io.named_pipe: myco.io.local_socket
local windows <const> = {}

function windows.exists(path) return read_pipe_name(path) ~= nil end

function windows.connect(pipe, path, callback)
  local name <const>, message <const> = read_pipe_name(path)
  if not name then return nil, message end
  return pipe:connect(name, function(failure)
    if failure then return callback(failure:find "^ENOENT" and "ECONNREFUSED" or failure) end
    -- After a crash, the file still has the name, and another user could have created a pipe with it.
    callback((select(2, core.check_pipe_owner(pipe:fileno()))))
  end)
end

local function write_pipe_name(path, name)
  -- The file that is there may be the socket of a server on another system, which cannot be opened.
  local is_removed <const>, reason <const>, errno <const> = uv.fs_unlink(path)
  if not is_removed and errno ~= "ENOENT" then return nil, "cannot remove the old file: " .. reason end
  local descriptor <const>, message <const> = uv.fs_open(path, "wx", 384)
  if not descriptor then return nil, message end
  local size <const>, write_error <const> = uv.fs_write(descriptor, name, 0)
  uv.fs_close(descriptor)
  return size, write_error
end

function windows.listen(path, on_pipe)
  local name <const> = ("%smycorrizal-%016x%016x"):format(PIPE_PREFIX, string.unpack("i8i8", loop.random_bytes(16)))
  local server <const>, message <const> = core.listen_pipe(name, function(descriptor, failure)
    if not descriptor then return core.report(("cannot accept a connection on %s: %s"):format(path, failure)) end
    local pipe <const> = uv.new_pipe(false)
    if pipe:open(descriptor) then return on_pipe(pipe) end
    pipe:close()
    uv.fs_close(descriptor)
  end)
  if not server then return nil, message end
  local is_written <const>, write_error <const> = write_pipe_name(path, name)
  if not is_written then
    server:close()
    return nil, write_error
  end
  return function()
    server:close()
    uv.fs_unlink(path)
  end
end

return platform.is_windows and windows or unix
