-- One file that is read as it grows.
--
--     0 ──────────── offset ────────────── size
--       given away          not read yet
--
-- After each read it is looked whether the bytes before the offset are still those that were there: a file that was
-- emptied and written anew, even beyond the offset, shows by nothing else.

local file <const> = require "mycorrizal.io.file"
local identity <const> = require "connectors.file.identity"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local WINDOW <const> = identity.WINDOW
local PIECE <const> = 1 << 20
local LONG_HEAD <const> = 4096 -- bytes that are kept of a line that is too long
local HOLE <const> = ("\0"):rep(16) -- letters of UTF-16 have one zero

---@class connectors.file.tail
---@field path string
---@field confinement myco.confinement
---@field device integer
---@field inode integer
---@field size integer when it was looked at last
---@field changed number seconds since 1970, likewise
---@field offset integer
---@field lines integer
---@field head string the first bytes before the offset
---@field last string the last ones
---@field descriptor integer?
---@field part string
---@field turn integer
---@field record_max integer bytes
---@field private is_going boolean? the last read gave records
---@field private searched integer? of a line that is too long: up to here there is no end
---@field found myco.record.found? what it is
---@field parser myco.record.parser? for that
---@field is_packed boolean? it is compressed
---@field has_rest boolean? a last line without an end
---@field is_queued boolean? there may be something new
---@field is_away boolean? rotation took it out of the patterns
---@field is_left boolean? nobody reads it any more
local Tail <const> = {}
M.Tail = Tail
Tail.__index = Tail

--- A file from its start on.
---@param path string
---@param stat myco.io.stat
---@return connectors.file.tail
function M.new(path, stat)
  local self = setmetatable({ device = stat.dev, inode = stat.ino }, Tail)
  self:look(path, stat)
  self:rewind()
  return self
end

--- What was seen of it now.
---@param path string
---@param stat myco.io.stat
---@return boolean changed
function Tail:look(path, stat)
  local is_same = stat.size == self.size and stat.changed == self.changed
  self.path, self.size, self.changed = path, stat.size, stat.changed
  return not is_same
end

--- The same of a file whose name is not known any more, when it is open.
---@return boolean is_open
---@return boolean changed
function Tail:look_open()
  local stat = self.descriptor and file.stat_open(self.descriptor)
  return stat ~= nil, stat ~= nil and self:look(self.path, stat)
end

--- Whether it has no name any more, and is there only for those who have it open.
---@return boolean
function Tail:is_deleted()
  local stat = self.descriptor and file.stat_open(self.descriptor)
  return stat ~= nil and stat.links == 0
end

--- Begins anew.
function Tail:rewind()
  self.offset, self.lines, self.head, self.last, self.found, self.parser = 0, 0, "", "", nil, nil
end

--- Opens it; it stays readable then, even when it is deleted.
---@return true?
---@return string? message
---@return string? code
function Tail:open()
  if self.descriptor then return true end
  local is_inside <const>, escape, refusal = self.confinement:check(self.path) -- a link may have replaced the file
  if not is_inside then return nil, escape, refusal end
  local descriptor, message, code = file.open(self.path, "r")
  if not descriptor then return nil, message, code end
  self.descriptor = descriptor
  return true
end

function Tail:close()
  if self.descriptor then file.close(self.descriptor) end
  self.descriptor, self.parser = nil, nil
end

--- Up to `size` of its bytes; nil when it can't be read.
---@param size integer
---@param offset integer
---@return string?
function Tail:bytes(size, offset)
  return self:open() and file.read(self.descriptor, size, offset) or nil
end

--- Goes on at a position, when this is the file that it belongs to.
---@param position connectors.file.position
---@return boolean
function Tail:resume(position)
  if position.offset > self.size then return false end
  local same, head, last = identity.holds(position, function(size, offset) return self:bytes(size, offset) end)
  if not same then return false end
  self.offset, self.lines, self.found = position.offset, position.lines, position.found
  self.head, self.last = head, last
  return true
end

--- Whether another file may be a copy of this one, as far as it goes.
---@param other connectors.file.tail
---@return boolean
function Tail:begins_like(other)
  if other.size > self.size then return false end
  if other.size == 0 then return true end
  local size = math.min(other.size, WINDOW)
  return other:bytes(size, 0) == self:bytes(size, 0)
end

--- Whether what was given away still stands there.
---@return boolean
function Tail:is_whole()
  local size = #self.last
  return size == 0 or self:open() and file.peek(self.descriptor, size, self.offset - size) == self.last
end

-- Moves on, and keeps the bytes that tell this file from others. They are read again, since the batch has them decoded.
local function advance(self, offset, lines)
  local size = math.min(offset, WINDOW)
  local head = #self.head == WINDOW and self.head or file.peek(self.descriptor, size, 0)
  local last = file.peek(self.descriptor, size, offset - size)
  if not self:is_whole() or not head or not last or #last < size then return false end
  self.offset, self.lines, self.head, self.last = offset, lines, head, last
  return true
end

--- Begins behind the last whole line that is there.
function Tail:skip()
  local at = self.size
  while at > 0 do
    local size = math.min(at, 1 << 16)
    local bytes = self:bytes(size, at - size) or ""
    local line = bytes:match("^.*()\n")
    at = at - size + (line or 0)
    if line or bytes == "" then break end
  end
  advance(self, at, 0)
end

--- Bytes that were not given away yet.
---@return integer
function Tail:lag()
  local stat = self.descriptor and file.stat_open(self.descriptor)
  return math.max(0, (stat and stat.size or self.size) - self.offset)
end

--- Finds the records in a batch. A last line without an end was whole if a batch ended behind it before.
---@param batch myco.record.batch
---@param parser myco.record.parser
---@param is_end boolean
---@param is_stop boolean
---@return integer? records
---@return string? message
---@return string? code
function M.parse(batch, parser, is_end, is_stop)
  local records, message, code = parser:parse(batch, is_end)
  if records and batch:used() == 0 and is_stop then return parser:parse(batch, true) end
  return records, message, code
end

-- A writer that does not append leaves a hole as long as the file was before it was emptied. It can only be where there
-- was nothing at the last look.
local function skip_hole(self)
  if self.is_going or file.peek(self.descriptor, #HOLE, self.offset) ~= HOLE then return true end
  local offset, message, code = file.skip_zeros(self.descriptor, self.offset)
  if not offset then return nil, message, code end
  advance(self, offset, self.lines)
  return true
end

-- A line that is longer than a record may be, up to its end; nil: that has not come yet.
local function long_line(self, at, is_last)
  at = math.max(at, self.searched or 0)
  while true do
    local bytes, message, code = file.read(self.descriptor, PIECE, at)
    if not bytes then return nil, message, code end
    local line_end = bytes:find("\n", 1, true)
    if not line_end and (#bytes > 0 or not is_last) then
      at = at + #bytes
      self.searched, self.has_rest = at, true
      if #bytes == 0 then return "end" end
    else
      local long = { file = self.path, offset = self.offset, size = at + (line_end or 1) - 1 - self.offset }
      long.begin = file.read(self.descriptor, LONG_HEAD, self.offset)
      long.reason = ("line %d of %s has %d bytes, which exceeds record_max (%d bytes)"):format(
        self.lines + 1, self.path, long.size, self.record_max)
      self.searched = nil
      return advance(self, at + (line_end or 0), self.lines + 1) and "failed" or "emptied", long
    end
  end
end

--- Reads the next records into a batch. What is cut off at the end is left for the next time.
---@param batch table
---@param parser table
---@param size integer bytes of a read
---@param is_last boolean nothing is going to follow what is there
---@param stop integer? an offset at which a batch has to end
---@return "records"|"end"|"emptied"|"failed"|nil failed: here is no record, as the second describes, with `reason`
---@return any message
---@return string? code
function Tail:read(batch, parser, size, is_last, stop)
  local ok, message, code = skip_hole(self)
  if not ok then return nil, message, code end
  batch:seek(self.offset, self.lines)
  local at = self.offset
  while true do
    local wanted = stop and math.min(size, stop - at) or size
    local count = batch:read_now(self.descriptor, at, wanted)
    if not count then
      count, message, code = task.shield(task.await, batch.read, batch, self.descriptor, at, wanted)
    end
    if not count then return nil, message, code end
    if count == 0 and is_last and at > self.offset and select(2, self:look_open()) then
      return self:read(batch, parser, size, false, stop) -- somebody has written since it was looked at
    end
    at = at + count
    local records
    records, message, code = M.parse(batch, parser, is_last and count == 0, at == stop)
    if records and batch:used() > 0 then
      self.is_going = advance(self, self.offset + batch:used(), batch:lines())
      return self.is_going and "records" or "emptied"
    end
    self.is_going = false
    if not self:is_whole() then return "emptied" end
    if not records then return nil, message, code end
    if at - self.offset > self.record_max then return long_line(self, at, is_last) end
    if count == 0 then -- fewer than wanted may be only what is in memory
      self.has_rest = at > self.offset and not is_last
      return "end"
    end
  end
end

--- It is known now what it is, and where its first record lies.
---@param found myco.record.found
function Tail:begin(found)
  self.found = found
  if self.offset < found.begin then advance(self, found.begin, found.lines) end
end

--- Where the next records begin.
---@return connectors.file.position
function Tail:position()
  local head, tail = identity.hashes(self.head, self.last)
  return {
    path = self.path, device = self.device, inode = self.inode, head = head, tail = tail, offset = self.offset,
    lines = self.lines, size = self.size, changed = self.changed, turn = self.turn, found = self.found,
  }
end

return M
