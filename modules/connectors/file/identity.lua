-- Identifies the file that a position belongs to. Rotation gives a name to another file, and inodes are reused, so a
-- position also holds hashes of the first bytes of the file and of the bytes just before the offset. Each hash covers 1
-- KiB, or all bytes before the offset if there are fewer.
--
--     │ head … │                      │ … tail │ offset
--     └ ≤ 1 KiB                         ≤ 1 KiB ┘
--
-- A position also has a digest of all bytes before the offset, up to DIGEST_MAX. The digest reveals a replacement that
-- differs only in the middle.

local core <const> = require "mycorrizal.core"

local M <const> = {}

M.WINDOW_BYTES = 1024
M.BLOCK_BYTES = 1 << 16
M.DIGEST_MAX = 8 << 20
M.EMPTY_HASH = core.hash ""
M.EMPTY_DIGEST = M.EMPTY_HASH .. M.EMPTY_HASH

local TIME_TOLERANCE_SECONDS <const> = 0.0002 -- Times this close are equal: storing a position as JSON may round them.

---@class connectors.file.position
---@field path string the file's path when the position was stored; rotation may have moved the file since
---@field file string? the file's real path, if it differs from `path` because of a symbolic link or a rotation
---@field origin string? the real path of the log that this file belongs to, if that is not `path`
---@field born number? when the file was created
---@field since number? the file's modification time when the source first saw it
---@field floor number? rotated files of the log that were modified after this time may be unread (default: `changed`)
---@field gap number? set if a rotated file was unreadable: rotated files modified after this time may be unread
---@field is_blank boolean? the file had no records yet, as with only a CSV header
---@field horizon number? a Unix time; files without a position that were modified after it have never been read
---@field digest string? the hash of the bytes before the offset; absent in earlier releases, and after `--from now`
---@field content string? with mode = "whole": a hash of the entire file
---@field touched number? with mode = "whole": the file's ctime
---@field device integer
---@field inode integer
---@field head string the hash of the file's first bytes
---@field tail string the hash of the bytes just before the offset
---@field offset integer the byte offset of the next record
---@field lines integer the number of lines before the offset
---@field size integer the file's size when it was last examined
---@field changed number the file's modification time when it was last examined, in seconds since 1970
---@field file_size integer? the size on disk, if compressed or with mode = "whole"; absent in earlier releases
---@field turn integer the file's sequence number, which orders files whose positions were stored under the same key
---@field found myco.record.found? the detected format of the file
---@field former myco.record.found? the detected format before the file was copied and truncated
---@field skipped_size integer? the file's size when `--from now` started mid-line; nil once that line has been read
---@field is_deleted boolean? with mode = "whole": the source has seen that the file is gone
---@field is_read boolean? the file is compressed, and has been read to its end

--- Returns whether the bytes at a file's start and just before the offset still match the hashes of a position.
---@param position { head: string, tail: string, offset: integer }
---@param read fun(size: integer, offset: integer): string?
---@return boolean
function M.matches_hashes(position, read)
  local window_size = math.min(M.WINDOW_BYTES, position.offset)
  local head_bytes = window_size == 0 and "" or read(window_size, 0)
  if not head_bytes or #head_bytes ~= window_size or core.hash(head_bytes) ~= position.head then return false end
  local tail_bytes = window_size == 0 and "" or read(window_size, position.offset - window_size)
  return tail_bytes ~= nil and #tail_bytes == window_size and core.hash(tail_bytes) == position.tail
end

--- Given the digest of a file's first `from` bytes, returns that of its first `to` bytes. A digest is a chained hash of
--- the complete blocks, followed by a hash of the remainder, so it does not depend on the size of each step.
---@param digest string
---@param from integer
---@param to integer
---@param read fun(size: integer, offset: integer): string?
---@return string? digest nil if the bytes cannot be read
function M.extend_digest(digest, from, to, read)
  to = math.min(to, M.DIGEST_MAX)
  if from >= to then return digest end
  local chain_hash = digest:sub(1, #M.EMPTY_HASH)
  for offset = from - from % M.BLOCK_BYTES, to - 1, M.BLOCK_BYTES do
    local block_size <const> = math.min(M.BLOCK_BYTES, to - offset)
    local bytes <const> = read(block_size, offset)
    if not bytes or #bytes < block_size then return nil end
    if block_size < M.BLOCK_BYTES then return chain_hash .. core.hash(bytes) end
    chain_hash = core.hash(chain_hash .. core.hash(bytes))
  end
  return chain_hash .. M.EMPTY_HASH
end

--- Checks whether a file begins with the bytes that were read before a position.
---@param tail connectors.file.tail
---@param position connectors.file.position
---@return string? digest the digest of these bytes; nil if they differ, or cannot be read
function M.verify_prefix(tail, position)
  local offset <const> = position.offset
  if offset == 0 then return M.EMPTY_DIGEST end
  if not tail:open() or offset > tail.size and not tail.is_compressed then return nil end
  local head_bytes <const> = tail:read_bytes(math.min(offset, M.WINDOW_BYTES), 0)
  if not head_bytes or core.hash(head_bytes) ~= position.head then return nil end
  local digest <const> = M.extend_digest(M.EMPTY_DIGEST, 0, offset, function(...) return (tail:read_bytes(...)) end)
  if not digest or position.digest and digest ~= position.digest then return nil end
  local last_bytes <const> = tail:bytes_before(offset)
  return last_bytes and core.hash(last_bytes) == position.tail and digest or nil
end

--- Returns whether the bytes before an offset are so few that they may be a header, which other files share.
---@param offset integer
---@return boolean
function M.may_be_header(offset) return offset <= M.BLOCK_BYTES end

---@param a number
---@param b number
---@return boolean
function M.is_earlier(a, b) return a < b - TIME_TOLERANCE_SECONDS end

--- Returns whether two times are equal. An unknown time equals every time.
---@param a number?
---@param b number?
---@return boolean
function M.is_same_time(a, b) return not a or not b or math.abs(a - b) <= TIME_TOLERANCE_SECONDS end

--- Returns whether a file has the modification time and the size in its stored position. The time alone is not enough,
--- because it stays the same within one tick of the file system's clock, and programs can set it.
---@param slot connectors.file.slot
---@param tail connectors.file.tail
---@return boolean
function M.is_unchanged(slot, tail)
  return not slot.is_stale and M.is_same_time(slot.position.changed, tail.changed)
    and (slot.position.file_size or tail.size) == tail.size
end

--- Returns whether `stat` may describe another file that has reused the inode. An open file retains its inode, and
--- creation times tell files apart. Without either, any change can mean that the file was replaced.
---@param tail connectors.file.tail
---@param stat myco.io.stat
---@return boolean
function M.may_be_replaced(tail, stat)
  return not tail.descriptor and not tail.born and (stat.size ~= tail.size or stat.changed ~= tail.changed)
    and (stat.size ~= tail.read_size or stat.changed ~= tail.read_mtime)
end

--- Returns whether a file that has just been opened can be read as `tail`.
---@param tail connectors.file.tail
---@param stat myco.io.stat
---@return boolean
function M.is_same_file(tail, stat)
  if stat.ino ~= tail.inode or stat.dev ~= tail.device or not M.is_same_time(stat.born, tail.born) then return false end
  -- Each read compares the delivered bytes, but a header does not tell a rotated file from a newer copy of the log.
  return not (tail.was_idle and tail.file ~= tail.origin and M.may_be_header(tail.offset)
    and M.may_be_replaced(tail, stat))
end

return M
