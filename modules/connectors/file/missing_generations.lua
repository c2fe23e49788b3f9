-- Handles the rotated files ("generations") of a log that are unreadable or lost. An unreadable file gets no position
-- until it can be read, because only its content shows which of its lines were already delivered under an earlier name.
-- The other files of the log are read meanwhile.

local M <const> = {}

--- Returns true if a newly found rotated file cannot be opened, and records it as unreadable so that it is retried.
---@param finder connectors.file.finder
---@param family connectors.file.family
---@param tail connectors.file.tail
---@return boolean
function M.defer_if_unreadable(finder, family, tail)
  local is_open <const>, message, code = tail:open()
  if is_open or code == "ENOTFOUND" or code == "EBUSY" then return false end
  finder.listing.unreadable.reasons[tail.file], family.has_gap = message, true
  tail:close()
  return true
end

--- While a rotated file is unreadable, stores the time `unread_after` in the log's positions, to read that file later.
---@param tracked connectors.file.tracked_files
---@param family connectors.file.family
---@param unread_after number
function M.record_unreadable_gap(tracked, family, unread_after)
  local gap_start_time <const> = family.has_gap and unread_after < math.huge and unread_after or nil
  for _, tail in ipairs(family.tails) do
    if tail.gap ~= gap_start_time then
      tail.gap, tail.is_unsaved = gap_start_time, true
      tracked:enqueue(tail)
    end
  end
end

--- Discards the stored positions of files that were not found, and warns if those files may have had unread lines.
---@param finder connectors.file.finder
---@param family connectors.file.family
---@param has_new_generation boolean this scan has found a file that may be one whose position is still at its start
function M.report_lost_files(finder, family, has_new_generation)
  for _, slot in ipairs(family.slots) do
    local position <const> = slot.position
    local is_unreadable <const> = finder.listing.unreadable:hides(position.path)
    if finder.tracked.slots:is_free(slot) and not slot.is_retired and not is_unreadable then
      finder.tracked.slots:mark_reusable(slot)
      local has_unread <const> = position.size > position.offset and not position.is_blank
      if has_unread and not (position.offset == 0 and has_new_generation) then
        finder.log("warn", ("%s no longer exists, and at least %d bytes of it were never read"):format(
          position.path, position.size - position.offset))
      elseif finder.is_starting and slot.file == family.origin and family.path and position.offset > 0 then
        finder.log("warn", ("%s was replaced while the workflow was stopped, and the previous file was not found, so "
          .. "its last lines may be missing. If rotation moves it to another directory, set rotated_to"):format(
          position.path))
      end
    end
  end
end

return M
