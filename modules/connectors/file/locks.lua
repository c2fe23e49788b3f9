-- On Windows, another program can lock a file or some of its bytes. The calls here record that in the file's
-- `locked_since_ms`, so that the source does not mistake a locked file for one whose content has changed.

local file <const> = require "mycorrizal.io.file"
local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

local GRACE_MS <const> = 2000

local function note_lock(tail, result, message, code, errno)
  if errno == "EBUSY" then tail.locked_since_ms = tail.locked_since_ms or loop.now_ms() end
  return result, message, code
end

--- Opens a file for reading. The results are those of file.open().
---@param tail connectors.file.tail
function M.open(tail) return note_lock(tail, file.open(tail.file, "r")) end

--- Reads from an open file as it is stored, without decompressing it. The results are those of file.read().
---@param tail connectors.file.tail
---@param size integer
---@param offset integer
function M.read(tail, size, offset) return note_lock(tail, file.read(tail.descriptor, size, offset)) end

--- Returns whether a file's lock is too recent to report. Loggers, editors and virus scanners often lock files briefly.
---@param tail connectors.file.tail
---@return boolean
function M.is_recent(tail) return tail.locked_since_ms ~= nil and loop.now_ms() - tail.locked_since_ms < GRACE_MS end

return M
