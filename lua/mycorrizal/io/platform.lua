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

--- The file that discards what is written to it.
---@type string
M.NULL_DEVICE = M.is_windows and "NUL" or "/dev/null"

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
  -- The program's C library needs the quotes and backslashes. The carets hide special characters from cmd.exe.
  local quoted <const> = '"' .. word:gsub('(\\*)"', '%1%1\\"'):gsub("(\\+)$", "%1%1") .. '"'
  return quoted:find '^"[^"%%]*"$' and quoted or (quoted:gsub('[()%%!^"<>&|]', "^%0"))
end

-- ── Signals ──

-- libuv reports the closing of the console as "sighup". That requests a stop, not a reload.
local NATIVE_SIGNALS <const> = M.is_windows and { sigterm = { "sigbreak", "sighup" }, sighup = {} } or {}

--- Calls on_signal(name) for each of these signals. On Windows, "sigint" is Ctrl-C, "sigterm" is any other request to
--- stop, and "sighup" never occurs.
---@param names table<string, any> Its keys are the signals' names.
---@param on_signal fun(name: string)
---@return fun() stop
function M.watch_signals(names, on_signal)
  local signals <const> = {}
  for name in pairs(names) do
    for _, native_name in ipairs(NATIVE_SIGNALS[name] or { name }) do
      local signal <const> = assert(uv.new_signal())
      assert(signal:start(native_name, function() loop.defer(function() on_signal(name) end) end))
      signals[#signals + 1] = signal
    end
  end
  return function()
    for _, signal in ipairs(signals) do
      if not signal:is_closing() then signal:close() end
    end
  end
end

return M
