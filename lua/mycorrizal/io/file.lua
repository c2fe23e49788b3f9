-- File I/O for tasks. Reads and writes suspend the calling task, and do not block the event loop.

local compat <const> = require "mycorrizal.compat"
local core <const> = require "mycorrizal.core"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

local for_system <const> = paths.for_system

local ERROR_CODE_BY_ERRNO <const> = {
  ENOENT = "ENOTFOUND", ENOTDIR = "ENOTFOUND", EEXIST = "EEXISTS", EACCES = "EDENIED", EPERM = "EDENIED",
  EROFS = "EDENIED", ENOSPC = "ENOSPC", EDQUOT = "ENOSPC", EMFILE = "EBUSY", ENFILE = "EBUSY",
}

local MESSAGE_BY_ERRNO <const> = {
  ENOENT = "no such file or directory", EACCES = "permission denied", EPERM = "permission denied",
  EISDIR = "the path is a directory", EROFS = "the file system is read-only", ENOSPC = "the disk is full",
  EDQUOT = "the disk quota is exceeded",
  EMFILE = "too many files are open", ENFILE = "too many files are open",
  EBUSY = platform.is_windows and "another program has locked the file" or nil,
}

-- Converts a luv error, such as "ENOENT: no such file or directory: /the/path", to nil, message, code.
local function convert_uv_error(operation, message)
  local name = tostring(message):match("^(%u+)")
  return nil, ("%s: %s"):format(operation, MESSAGE_BY_ERRNO[name] or message), ERROR_CODE_BY_ERRNO[name] or "EIO"
end

--- Like convert_uv_error(), but also returns the name of the errno value.
local function convert_with_errno(operation, message)
  local _, text <const>, code <const> = convert_uv_error(operation, message)
  return nil, text, code, tostring(message):match("^(%u+)")
end

-- Calls fn(..., callback) and waits for the callback. Returns its result, or nil and luv's error message.
local function await_fs(fn, ...)
  local arguments = table.pack(...)
  local ok, value = task.await(function(callback)
    arguments[arguments.n + 1] = function(message, value) callback(not message, message or value) end
    return fn(table.unpack(arguments, 1, arguments.n + 1))
  end)
  if not ok then return nil, value end
  return value
end

-- Converts the outcome of a call without a result. `operation` begins the error message.
local function convert_status(operation, ok, message)
  if not ok then return convert_uv_error(operation, message) end
  return true
end

--- Opens a file. Other programs can still write, rename and delete it.
---@param path string
---@param flags string "r", "r+", "w", "wx" or "a", as for io.open()
---@param mode integer? permissions of a new file (default: 0644)
---@return integer? descriptor
---@return string? message
---@return string? code
---@return string? errno EBUSY if another program has opened the file without sharing it, as is possible on Windows.
function M.open(path, flags, mode)
  -- The task cannot be cancelled during this call (task.shield), because that would leak the descriptor.
  local descriptor, message = task.shield(await_fs, uv.fs_open, for_system(path), flags, mode or 420) -- 0644
  if not descriptor then return convert_with_errno("cannot open " .. path, message) end
  return descriptor
end

--- Closes a descriptor. It can also be called outside a task.
---@param descriptor integer
function M.close(descriptor)
  uv.fs_close(descriptor)
end

--- Reads up to `size` bytes at `offset`. Returns an empty string at the end of the file.
---@param descriptor integer
---@param size integer
---@param offset integer
---@return string? bytes
---@return string? message
---@return string? code
---@return string? errno EBUSY if another program has locked these bytes, as is possible on Windows.
function M.read(descriptor, size, offset)
  local bytes, message = await_fs(uv.fs_read, descriptor, size, offset)
  if not bytes then return convert_with_errno("read", message) end
  return bytes
end

--- Reads synchronously, and returns nil on failure. Use it only for a few bytes that are still in the page cache.
---@param descriptor integer
---@param size integer
---@param offset integer
---@return string?
function M.read_blocking(descriptor, size, offset)
  return (uv.fs_read(descriptor, size, offset))
end

--- Appends all the bytes to a file that was opened with "a".
---@param descriptor integer
---@param bytes string
---@return true?
---@return string? message
---@return string? code
function M.append(descriptor, bytes)
  while #bytes > 0 do
    local written_bytes, message = await_fs(uv.fs_write, descriptor, bytes, -1)
    if not written_bytes then return convert_uv_error("write", message) end
    bytes = bytes:sub(written_bytes + 1)
  end
  return true
end

--- Waits until the written data is on disk.
---@param descriptor integer
---@return true?
---@return string? message
---@return string? code
function M.sync(descriptor)
  return convert_status("sync", task.await(core.sync_file, descriptor))
end

--- Waits until the entries of a directory are on disk.
---@param directory string
---@return true?
---@return string? message
---@return string? code
function M.sync_directory(directory)
  return convert_status("cannot sync " .. directory, task.await(core.sync_directory, directory))
end

--- Truncates a file to `size` bytes.
---@param descriptor integer
---@param size integer
---@return true?
---@return string? message
---@return string? code
function M.truncate(descriptor, size)
  -- On Windows, libuv cannot truncate a file that was opened with "a".
  if platform.is_windows then return core.truncate(descriptor, size) end
  return convert_status("cannot truncate a file", await_fs(uv.fs_ftruncate, descriptor, size))
end

--- Renames a file, replacing any existing file at `to`.
---@param from string
---@param to string
---@return true?
---@return string? message
---@return string? code
function M.rename(from, to)
  return convert_status(("cannot rename %s to %s"):format(from, to), task.await(core.rename_file, from, to))
end

--- Removes a file (unlink).
---@param path string
---@return true?
---@return string? message
---@return string? code
function M.remove(path)
  return convert_status("cannot remove " .. path, await_fs(uv.fs_unlink, for_system(path)))
end

--- Returns the offset of the first non-zero byte at or after `offset`, or the file's size. Skips sparse regions.
---@param descriptor integer
---@param offset integer
---@return integer? offset
---@return string? message
---@return string? code
function M.skip_zeros(descriptor, offset)
  while true do
    offset = core.next_data(descriptor, offset) or offset
    local bytes, message, code = M.read(descriptor, 1 << 16, offset)
    if not bytes then return nil, message, code end
    local nonzero_index = bytes:find("[^\0]")
    if nonzero_index or bytes == "" then return offset + (nonzero_index or 1) - 1 end
    offset = offset + #bytes
  end
end

---@class myco.io.stat
---@field type string "file", "directory", "fifo", …
---@field dev integer
---@field ino integer The inode, or the file ID on Windows. It uses all 64 bits, and so may be negative.
---@field size integer
---@field links integer The number of hard links. It is 0 for a deleted file that is still open.
---@field changed number When the content last changed (mtime), in Unix seconds.
---@field touched number When the content, name or permissions last changed (ctime), in Unix seconds.
---@field born number? When the file was created, in Unix seconds, if the file system records that.

local HAS_32_BIT_TIMES <const> = string.packsize "l" == 4 -- libuv stores the seconds in a C `long`.

local function to_seconds(time)
  return (HAS_32_BIT_TIMES and time.sec & 0xffffffff or time.sec) + time.nsec / 1e9
end

local has_birth_times ---@type boolean?

-- Returns the file's creation time, if known. Without the statx system call, libuv wrongly reports the ctime as the
-- creation time. To detect that, it checks /proc/self, which should have none. On Windows, the time does not identify
-- a file: one that takes a recently vacated name, as in a log rotation, inherits the former file's time ("tunnelling").
local function birth_time(stat)
  if has_birth_times == nil then
    local proc_stat <const> = uv.fs_stat "/proc/self"
    has_birth_times = not platform.is_windows and (not proc_stat or proc_stat.birthtime.sec == 0)
  end
  return has_birth_times and to_seconds(stat.birthtime) >= 1 and to_seconds(stat.birthtime) or nil
end

-- Depending on the call, Windows reports a volume's whole serial number or only its low half.
local DEVICE_MASK <const> = platform.is_windows and 0xffffffff or -1

local function convert_stat(stat)
  return {
    type = stat.type, dev = stat.dev & DEVICE_MASK, ino = stat.ino, size = stat.size, links = stat.nlink,
    changed = to_seconds(stat.mtime), touched = to_seconds(stat.ctime), born = birth_time(stat),
  }
end

--- Returns the metadata of a path, following symbolic links.
---@param path string
---@return myco.io.stat?
---@return string? message
---@return string? code
---@return string? errno The system's name for the error, such as ELOOP.
function M.stat(path)
  local stat, uv_error, errno = uv.fs_stat(for_system(path))
  if stat then return convert_stat(stat) end
  local _, message, code = convert_uv_error("cannot stat " .. path, uv_error)
  return nil, message, code, errno
end

--- Returns whether this process may access a path in all of the given ways.
---@param path string
---@param mode string Any of the letters "R" (read), "W" (write) and "X" (execute or search).
---@return boolean
function M.has_access(path, mode) return uv.fs_access(for_system(path), mode) == true end

--- Returns the absolute path without symbolic links, or nil if nothing exists at the path.
---@param path string
---@return string?
function M.real_path(path)
  local real_path <const> = uv.fs_realpath(for_system(path))
  return real_path and paths.normalize(real_path)
end

--- Returns whether the last component of a path is a symbolic link.
---@param path string
---@return boolean
function M.is_link(path) return M.link_target(path) ~= nil end

--- Returns the text of a symbolic link, or nil if the path is not a link. The link's target need not exist.
---@param path string
---@return string?
function M.link_target(path)
  local target <const> = uv.fs_readlink(for_system(path))
  return target and paths.normalize(target)
end

--- Like stat(), for an open file.
---@param descriptor integer
---@return myco.io.stat?
---@return string? message
---@return string? code
function M.stat_open(descriptor)
  local stat, message = uv.fs_fstat(descriptor)
  if not stat then return convert_uv_error("cannot read the metadata of a file (fstat)", message) end
  return convert_stat(stat)
end

--- Iterates over the names and types of a directory's entries, in no order. An unreadable directory has no entries.
---@param directory string
---@param on_error fun(message: string)? Called if the directory exists but cannot be listed.
---@return fun(): string?, string?
function M.entries(directory, on_error)
  local scan_handle, uv_error = uv.fs_scandir(for_system(directory))
  if not scan_handle and on_error then
    local _, message, code = convert_uv_error("cannot list the directory " .. directory, uv_error)
    if code ~= "ENOTFOUND" then on_error(message) end
  end
  return function()
    if not scan_handle then return nil end
    local name <const>, kind <const> = uv.fs_scandir_next(scan_handle)
    -- libuv reports every reparse point as a link, including the ordinary files and directories of OneDrive.
    if kind == "link" and platform.is_windows and not M.is_link(paths.join(directory, name)) then
      return name, (M.stat(paths.join(directory, name)) or { type = kind }).type
    end
    return name, kind
  end
end

compat.add_function_aliases("file.", M)

return M
