-- What differs between operating systems, for all Lua code. Paths are in path.lua, and local sockets in
-- local_socket.lua.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local path <const> = require "mycorrizal.io.path"
local uv <const> = require "luv"

local M <const> = {}

---@type boolean
M.is_windows = path == path.windows

--- "linux", "macos" or "windows". Another system has its own name in lower case.
---@type string
M.name = M.is_windows and "windows" or uv.os_uname().sysname:lower():gsub("^darwin$", "macos")

-- ── Directories and files ──

--- Returns the directory for temporary files.
---@return string
function M.temporary_directory() return path.normalize(assert(uv.os_tmpdir())) end

--- Returns the user's home directory, or nil if the environment names none.
---@return string?
function M.home_directory()
  local home <const> = uv.os_getenv(M.is_windows and "USERPROFILE" or "HOME")
  return home and path.normalize(home)
end

--- Returns a path that starts this program again. On Linux, it starts the running version even after an upgrade.
---@return string
function M.program_path()
  return M.name == "linux" and "/proc/self/exe" or path.normalize(assert(uv.exepath()))
end

--- Makes an open file accessible only to its owner. Anything other than a regular file is left unchanged.
---@param descriptor integer
---@return boolean? ok
---@return string? message
function M.make_private(descriptor)
  local stat <const> = uv.fs_fstat(descriptor)
  if not stat or stat.type ~= "file" then return true end
  if M.is_windows then return core.make_private(descriptor) end
  return stat.mode & 0x3f == 0 or uv.fs_fchmod(descriptor, stat.mode & 0x1c0)
end

--- Returns how many files this process has open, and its limit. Returns nothing if the system does not report them.
---@return integer? count
---@return integer? limit
function M.open_files()
  local limit <const> = core.descriptor_limit()
  local entries <const> = limit and uv.fs_scandir(M.name == "linux" and "/proc/self/fd" or "/dev/fd")
  if not entries then return end
  local count = 0
  for _ in uv.fs_scandir_next, entries do count = count + 1 end
  return count, limit
end

-- ── Name resolution ──

--- Returns the configuration of the system's resolver, in the format of resolv.conf.
---@return string
function M.resolver_configuration()
  if M.is_windows then
    local servers <const>, domains <const> = core.name_servers()
    return ("nameserver %s\nsearch %s\n"):format(table.concat(servers, "\nnameserver "), table.concat(domains, " "))
  end
  local file <close> = io.open("/etc/resolv.conf", "rb")
  return file and file:read "a" or ""
end

-- ── The shell ──

--- Returns the arguments with which process.spawn() or process.run() runs a command in /bin/sh or cmd.exe.
---@param command string
---@return string[] argv
function M.shell(command)
  if not M.is_windows then return { "/bin/sh", "-c", command } end
  -- cmd.exe parses its command line itself. With /s, it removes the outer quotes and leaves the rest unchanged.
  return { uv.os_getenv "ComSpec" or "cmd.exe", "/d", "/s", "/c", '"' .. command .. '"', verbatim = true }
end

--- Quotes a word, if necessary, so that a program that the shell starts receives it as one argument.
---@param word string
---@return string
function M.quote(word)
  if word:find(M.is_windows and "^[%w_./:@+\\-]+$" or "^[%w_./:@+=,-]+$") then return word end
  if not M.is_windows then return "'" .. word:gsub("'", [['\'']]) .. "'" end
  -- The program's C library needs the quotes and backslashes. cmd.exe expands %NAME% even within quotes, but finds no
  -- variable if the name includes quotes. It does not understand \", so then carets must hide its special characters.
  local quoted <const> = '"' .. word:gsub('(\\*)"', '%1%1\\"'):gsub("(\\*)%%", '%1%1"%%"'):gsub("\\+$", "%0%0") .. '"'
  return word:find '"' and quoted:gsub('[()%%!^"<>&|]', "^%0") or quoted
end

-- ── Signals ──

-- libuv reports the closing of the console as "sighup". That requests a stop, not a reload.
local NATIVE_SIGNALS <const> = M.is_windows and { sigterm = { "sigbreak", "sighup" }, sighup = {} } or {}

-- Windows has no SIGTERM. A process that can stop gracefully listens on this pipe, and a connection is the request.
local function stop_pipe_name(pid) return ([[\\.\pipe\mycorrizal-stop-%d]]):format(pid) end

local stop_pipe
local stop_watchers <const> = {}

local function on_stop_connection(descriptor)
  if not descriptor then return end
  uv.fs_close(descriptor)
  for watcher in pairs(stop_watchers) do watcher() end
end

local function watch_stop_pipe(watcher)
  -- If the pipe exists, it belongs to the program's C code, which then handles the request.
  stop_pipe = stop_pipe or core.listen_pipe(stop_pipe_name(uv.os_getpid()), on_stop_connection)
  stop_watchers[watcher] = true
  return function()
    stop_watchers[watcher] = nil
    if next(stop_watchers) or not stop_pipe then return end
    stop_pipe:close()
    stop_pipe = nil
  end
end

local function watch_native_signal(name, watcher)
  local signal <const> = assert(uv.new_signal())
  assert(signal:start(name, watcher))
  return function()
    if not signal:is_closing() then signal:close() end
  end
end

--- Calls on_signal(name) for each of these signals. On Windows, "sigint" is Ctrl-C, "sigterm" is any other request to
--- stop, and "sighup" never occurs.
---@param names table<string, any> Its keys are the signals' names.
---@param on_signal fun(name: string)
---@return fun() stop
function M.watch_signals(names, on_signal)
  local stops <const> = {}
  for name in pairs(names) do
    local function watcher() loop.defer(function() on_signal(name) end) end
    for _, native_name in ipairs(NATIVE_SIGNALS[name] or { name }) do
      stops[#stops + 1] = watch_native_signal(native_name, watcher)
    end
    if M.is_windows and name == "sigterm" then stops[#stops + 1] = watch_stop_pipe(watcher) end
  end
  return function()
    for _, stop in ipairs(stops) do stop() end
  end
end

--- On Windows, asks a program of Mycorrizal to stop gracefully. Returns false if the process takes no such requests.
---@param pid integer
---@return boolean
function M.request_stop(pid)
  local descriptor <const> = M.is_windows and uv.fs_open(stop_pipe_name(pid), "r+", 0)
  if descriptor then uv.fs_close(descriptor) end
  return descriptor and true or false
end

return M
