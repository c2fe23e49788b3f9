-- Finds the stored position that has a file's inode. Most file systems reuse the inode of a deleted file. Where no
-- creation time reveals that, as on Windows, only the content does, and a header is too little content to be sure.

local identity <const> = require "connectors.file.identity"

local M <const> = {}

-- Returns whether another file may continue a position although `tail` has its inode and begins with its bytes.
local function is_ambiguous(slot, tail)
  if tail.born or not identity.may_be_header(slot.position.offset) then return false end
  -- Only the inode leads to a destination's later position, and to a file that was renamed to become another log.
  return not (slot.has_stops or tail.file == tail.origin and tail.origin ~= slot.origin)
end

--- Resumes reading a file at a stored position that matches its inode and content. Returns whether it did. An
--- ambiguous match is only recorded in `tail.inode_match`, so that older files and longer positions take precedence.
---@param tracked connectors.file.tracked_files
---@param tail connectors.file.tail
---@return boolean
function M.resume(tracked, tail)
  local slot <const> = tracked.slots:find_by_file(tail.key)
  if not slot or not identity.is_same_time(slot.position.born, tail.born) then return false end
  local position <const> = slot.position
  local is_unchanged <const> = identity.is_unchanged(slot, tail)
  local is_as_stored <const> = identity.is_same_time(position.changed, tail.changed)
    and (position.file_size or position.size) == tail.size
  local digest = position.digest
  if is_unchanged and position.is_read and not slot.from_start then
    tail.is_read, tail.is_compressed = true, true
    setmetatable(tail, tail.settings.compressed_class)
  elseif not (is_unchanged and digest and position.size == tail.size) and tail:open() then
    -- Compare the content now. A file that is locked or cannot be opened keeps its position until it is readable.
    digest = identity.verify_prefix(tail, position)
    if not digest and tail.locked_since_ms then
      digest = position.digest
    elseif not digest or not is_as_stored and is_ambiguous(slot, tail) then
      if digest and tail.origin == slot.origin and not tail.is_compressed == not position.file_size then
        tail.inode_match = { slot = slot, digest = digest }
        tail.former, tail.since, tail.deferrals = position.former, position.since or tail.since, slot.deferrals
      end
      tracked:release_idle(tail)
      return false
    end
  elseif not is_as_stored and not tail.born and not tail.descriptor and not tail.locked_since_ms
    and tail.file ~= slot.file then
    return false -- The file was renamed again before it could be opened, so nothing shows that it is the same one.
  end
  if tail.is_unmatched then tail.path = position.path end
  tracked:track_from_position(tail, slot, digest)
  return true
end

--- Returns the slot of a file's ambiguous match, if it has delivered bytes and no other file has taken it.
---@param tracked connectors.file.tracked_files
---@param tail connectors.file.tail
---@return connectors.file.slot?
function M.possible_slot(tracked, tail)
  local slot <const> = tail.inode_match and tail.inode_match.slot
  return slot and slot.position.offset > 0 and tracked.slots:is_free(slot) and slot or nil
end

--- Resumes a file at the unread position that has its inode, if it is older than a file with a later position. A new
--- position would put it after that file. Returns whether it was resumed.
---@param tracked connectors.file.tracked_files
---@param family connectors.file.family
---@param tail connectors.file.tail
---@return boolean
function M.resume_in_order(tracked, family, tail)
  local slot <const> = tail.inode_match and tail.inode_match.slot
  if not slot or not tracked.slots:is_free(slot) or tail.file == family.origin then return false end
  for _, other in ipairs(family.tails) do
    if other.turn > slot.position.turn and other.changed >= tail.changed then
      tracked:track_from_position(tail, slot, tail.inode_match.digest)
      return true
    end
  end
  return false
end

return M
