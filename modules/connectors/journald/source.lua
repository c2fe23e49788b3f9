-- Reads the systemd journal from a stored cursor. A position is { cursor, offset, boots }: `offset` counts records, and
-- `boots` lists the system boots already checked for skipped entries (see boots.lua). The source reads to the end of
-- the journal before it starts `journalctl --follow`, which would skip earlier boots if it had no cursor. It avoids
-- --after-cursor, which skips an unread entry if the cursor's own entry was deleted or does not match the filters.

local boots <const> = require "connectors.journald.boots"
local journalctl <const> = require "connectors.journald.journalctl"
local journald_cursor <const> = require "connectors.journald.cursor"
local loop <const> = require "mycorrizal.io.loop"
local platform <const> = require "mycorrizal.io.platform"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local task <const> = require "mycorrizal.task"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"

local M <const> = {}

local PARTITION_NAME <const> = "journal"
local POLL_INTERVAL <const> = "500ms" -- journalctl is rerun this often until an entry gives a cursor for --follow
local BOOT_CHECK_INTERVAL_MS <const> = 10000 -- how often a `directory` is checked for new boots and unreadable files
local LATE_MS <const> = 2000 -- While entries are read this late, the source checks for deletions at this interval.
local BATCH_BYTES_MAX <const> = 256 << 20

---@class connectors.journald.source
---@field context table
---@field journalctl connectors.journald.journalctl
---@field inspector connectors.journald.journalctl a second process, which looks for new boots while the first reads
---@field boots string? the system boots that have been checked for skipped entries (see boots.lua)
---@field check_every_ms integer? nil for the machine's own journal, which gets no new boot while the source runs
---@field check_at_ms number when the boots are checked next
---@field late { cursor: string, due_ms: number }? the first entry that was read late since the last check
---@field filters string[]
---@field position { cursor: string?, offset: integer, boots: string? } the position after the last batch
---@field stops table[] later positions that only some destinations stored, nearest first; a batch must end at each
---@field entries connectors.journald.entry[] the latest output of journalctl
---@field next_entry integer
---@field is_unsaved boolean the position must be returned, even without records
---@field is_seeking boolean? journalctl has not yet printed an entry after the stored position
---@field is_caught_up boolean? journalctl has reached the end of the journal
---@field batch myco.record.batch
---@field parser myco.record.parser

-- Returns the name of an invalid option, and the reason.
local function check_options(options)
  for _, unit in ipairs(options.units or {}) do
    if type(unit) ~= "string" or not unit:find "^[^*?[%z]+$" then
      return "units", ("'%s' is not the name of a unit. List each systemd unit by its name: patterns are not "
        .. "supported, because they would miss units that start later"):format(tostring(unit))
    end
  end
  for _, match in ipairs(options.match or {}) do
    if type(match) ~= "string" or not match:find "^_?[A-Z][A-Z0-9_]*=[^%z]*$" then
      return "match", ("'%s' must have the form FIELD=value, with the name of the field in capital letters"):format(
        tostring(match))
    end
  end
end

function M.check(step) return check_options(step.options) end

local function build_filter_arguments(options)
  local filter_arguments <const> = { options.priority and "--priority=" .. options.priority }
  for _, unit in ipairs(options.units or {}) do filter_arguments[#filter_arguments + 1] = "--unit=" .. unit end
  return table.move(options.match or {}, 1, #(options.match or {}), #filter_arguments + 1, filter_arguments)
end

local function new_journalctl(options, context)
  return journalctl.new(options.directory and relative_path(options.directory, context), options.record_max, context)
end

local function warn_if_deleted(journal, cursor, log)
  local found_cursor <const>, message, code = journal:first_cursor("--lines=1", "--cursor=" .. cursor)
  if found_cursor == false or found_cursor and journald_cursor.compare(found_cursor, cursor) ~= 0 then
    log("warn", "the journal no longer contains an entry that was read, so later entries may have been "
      .. "deleted unread. To retain more entries, raise SystemMaxUse in journald.conf")
  end
  return found_cursor ~= nil, message, code
end

function M.open(options, context)
  if platform.name ~= "linux" then
    return nil, "the journald connector works only on Linux: run the workflow there, or use `file`", "EINVAL"
  end
  local _, problem = check_options(options)
  if problem then return nil, problem, "EINVAL" end
  local journal <const>, stored_position <const> = new_journalctl(options, context), context.positions[PARTITION_NAME]
  local position <const> = stored_position or { offset = 0 }
  if position.cursor then
    local ok <const>, message, code = warn_if_deleted(journal, position.cursor, context.log)
    if not ok then return nil, message, code end
  elseif not stored_position and context.start == "now" then
    local last_cursor <const>, message, code = journal:first_cursor "--lines=1"
    if last_cursor == nil then return nil, message, code end
    position.cursor = last_cursor or nil
  end
  local furthest_position <const> = unrepeatable_source.furthest(context, PARTITION_NAME) or position
  ---@type connectors.journald.source
  return {
    inspector = new_journalctl(options, context), boots = furthest_position.boots, check_at_ms = 0,
    check_every_ms = options.directory and BOOT_CHECK_INTERVAL_MS,
    context = context, journalctl = journal, filters = build_filter_arguments(options), position = position,
    entries = {}, next_entry = 1, stops = unrepeatable_source.stops(context, PARTITION_NAME),
    is_unsaved = not stored_position and context.start == "now", batch = context.engine:batch(BATCH_BYTES_MAX),
    parser = assert(context.engine:parser "jsonl"),
  }
end

local function build_batch(self, entries, position)
  local batch <const>, lines <const> = self.batch, {}
  for row, entry in ipairs(entries) do lines[row] = entry.json .. "\n" end
  batch:turn()
  batch:seek(0, 0)
  local ok, message = batch:fill(table.concat(lines))
  if ok then ok, message = self.parser:parse(batch, true) end
  if not ok then return nil, "cannot build records from the journal's entries: " .. message, "EINVAL" end
  for row, entry in ipairs(entries) do
    if entry.failure then batch:fail(row, entry.failure) end
  end
  self.position, self.is_unsaved = position, false
  return batch, PARTITION_NAME, position
end

-- Skips the entries that were already delivered: journalctl starts its output with the entry at the cursor.
local function skip_delivered_entries(self)
  local cursor <const> = self.position.cursor
  while self.is_seeking and self.entries[self.next_entry] do
    self.is_seeking = cursor ~= nil and journald_cursor.is_already_read(self.entries[self.next_entry].cursor, cursor)
    if self.is_seeking then self.next_entry = self.next_entry + 1 end
  end
end

local function next_batch(self)
  local entries <const>, stop <const>, size = {}, self.stops[1], 0
  while self.entries[self.next_entry] and size < self.context.batch_size do
    local entry <const> = self.entries[self.next_entry]
    local order <const> = not stop and -1 or stop.cursor and journald_cursor.compare(entry.cursor, stop.cursor) or 1
    if order <= 0 then entries[#entries + 1], size, self.next_entry = entry, size + #entry.json, self.next_entry + 1 end
    if order >= 0 then return build_batch(self, entries, table.remove(self.stops, 1)) end
  end
  -- Keep the offset below `stop`, which a destination has stored. Changed filters could otherwise push it past that.
  local offset <const> = math.min(self.position.offset + #entries, stop and stop.offset - 1 or math.maxinteger)
  return build_batch(self, entries, { offset = offset, cursor = entries[#entries].cursor, boots = self.boots })
end

-- Returns a batch that reports system boots whose entries were skipped, or stores the start position. Otherwise nil.
local function report_skipped_boots(self)
  local position <const> = self.position
  local boot_check_result <const>, message, code = boots.check_new_boots(self.inspector, self.boots, position.cursor)
  if not boot_check_result then return nil, message, code end
  self.boots, self.check_at_ms = boot_check_result.checked, loop.now_ms() + (self.check_every_ms or math.huge)
  local failures <const> = {}
  for i, id in ipairs(boot_check_result.skipped) do failures[i] = boots.skipped_boot_failure(id) end
  if not failures[1] and not self.is_unsaved then return nil end
  local offset <const> = position.offset + #failures
  return build_batch(self, failures, { offset = offset, cursor = position.cursor, boots = self.boots })
end

local function start_journalctl(self)
  local arguments <const>, cursor <const> = { "--no-tail" }, self.position.cursor
  if cursor then arguments[2] = "--cursor=" .. cursor end
  if self.is_caught_up then
    if cursor then arguments[3] = "--follow" else task.sleep(POLL_INTERVAL) end
  end
  self.is_seeking = true
  return self.journalctl:start(table.move(self.filters, 1, #self.filters, #arguments + 1, arguments))
end

function M.read(self)
  while true do
    -- Skip the periodic boot check while replaying batches that a destination already has: they must repeat exactly.
    if self.is_unsaved or not self.stops[1] and loop.now_ms() >= self.check_at_ms then
      local batch <const>, partition, position = report_skipped_boots(self)
      if partition then return batch, partition, position end
    end
    skip_delivered_entries(self)
    local entry <const>, late <const> = self.entries[self.next_entry], self.late
    -- journalctl skips deleted files silently. The journal deletes the oldest first, so a read entry is then gone too.
    if late and (loop.now_ms() >= late.due_ms or not self.journalctl:is_running()) then
      local ok <const>, message, code = warn_if_deleted(self.inspector, late.cursor, self.context.log)
      if not ok then return nil, message, code end
      self.late = nil
    end
    local age_ms <const> = entry and loop.wall_ms() - tonumber(entry.cursor:match ";t=(%x+)", 16) / 1000 or 0
    if age_ms > LATE_MS then self.late = self.late or { cursor = entry.cursor, due_ms = loop.now_ms() + LATE_MS } end
    if entry then return next_batch(self) end
    if not self.journalctl:is_running() then
      -- A destination stored a position beyond the journal's end. Those entries were deleted, so advance to it.
      if self.is_caught_up and self.stops[1] then return build_batch(self, {}, table.remove(self.stops, 1)) end
      if self.is_caught_up and self.context.once then return nil end
      local is_started <const>, message, code = start_journalctl(self)
      if not is_started then return nil, message, code end
    end
    local entries <const>, message, code = self.journalctl:read(self.late and LATE_MS or self.check_every_ms)
    self.entries, self.next_entry = entries or {}, 1
    if boots.has_new_boot(self.boots or "", self.entries) then self.check_at_ms = 0 end
    if not entries then self.is_caught_up = not message end
    if message then return nil, message, code end
  end
end

--- Returns the position after the last entry that is older than a time.
function M.since(options, context, time_ms)
  local time_us <const> = math.max(0, math.floor(time_ms * 1000) - 1)
  local cursor <const>, message, code = new_journalctl(options, context):first_cursor(
    "--lines=1", "--reverse", ("--until=@%d.%06d"):format(time_us // 1000000, time_us % 1000000))
  if cursor == nil then return nil, message, code end
  return { [PARTITION_NAME] = { offset = 0, cursor = cursor or nil } }
end

function M.waits_for(self)
  return self.is_caught_up and not self.position.cursor and "a matching entry in the journal" or nil
end

function M.close(self) self.journalctl:stop() end

return M
