-- Reads a septum: first a full scan, and then the current value of each key that changes. Only keys are queued, not
-- values, so several quick changes of one key produce one record.
--
--     watch ── changed keys ───┐
--                              ├── current values ── records
--     full scan, page by page ─┘
--
-- A position holds the watch token from which to resume, and during the scan also the cursor of the next page.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local stored_records <const> = require "mycorrizal.connector.stored_records"
local task <const> = require "mycorrizal.task"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local PARTITION_NAME <const> = "septum"
local PAGE_SIZE_MAX <const>, RECORD_SIZE_ESTIMATE <const> = 500, 256
local CHANGED_KEYS_MAX <const> = 1000000 -- At this many unread keys, the watch pauses. It may then need a full rescan.

---@class connectors.septum.source
---@field private septum myco.septum
---@field private options table
---@field private context table
---@field private watch myco.watch?
---@field private number integer the sequence number of the last position
---@field private furthest integer? the highest sequence number that any destination stored before this start
---@field private token string? the watch token from which a restart resumes
---@field private cursor string? the scan's next page; nil once the scan is complete
---@field private is_outdated boolean? `septum` was deleted, or no longer has its name
---@field private needs_rescan boolean? the watch has missed changes
---@field private changed table<string, true> keys that have changed since `round_keys` was last filled
---@field private changed_count integer
---@field private round_keys string[] changed keys that were taken from `changed` and remain to be read
---@field private next_token string? becomes `token` once all of `round_keys` have been read
---@field private watch_error { message: string, code: string }? why the watch ended
---@field private wake fun()?
---@field private page_size integer records per batch
---@field private batch myco.record.batch
---@field private parser myco.record.parser

M.is_inside, M.is_followed = true, true
M.options = {
  septum = { type = "string", required = true, doc = "name of the septum (key-value bucket) to read" },
  here = cluster_data.HERE,
  prefix = { type = "string", default = "", doc = "read only keys that start with this prefix" },
  key = { type = "string", doc = "field in which to store the key" },
  deleted = {
    type = "string", doc = "field that is set to true when a key is deleted (default: deletions are not reported)",
  },
}

function M.before(a, b) return a.number < b.number end

local function on_event(self, event)
  if event.kind == "resync" then
    self.context.log("warn", "the workflow fell too far behind to follow the changes of the septum (key-value bucket); "
      .. "reading all values again")
    self.needs_rescan = true
  elseif event.kind == "end" then
    self.watch_error = { message = event.message, code = event.code }
  elseif not self.changed[event.key] then
    self.changed[event.key], self.changed_count = true, self.changed_count + 1
  end
  if self.wake then self.wake() end
  while self.changed_count >= CHANGED_KEYS_MAX do task.sleep(0.1) end
end

local function start_watch(self)
  local message, code
  self.watch, message, code = self.septum:watch(self.options.prefix, function(event) on_event(self, event) end,
    { from = self.token })
  if code == "EINVAL" and self.token then -- The position belongs to another septum that had this name.
    self.token, self.cursor = nil, ""
    return start_watch(self)
  end
  if not self.watch then return nil, message, code end
  if self.token then return true end
  self.token, message, code = self.watch:token()
  if not self.token then return nil, message, code end
  return true
end

function M.open(options, context)
  local septum, message, code = cluster_data.existing_septum(context.node, options.septum)
  if not septum then return nil, message, code end
  local stored_position <const> = context.positions[PARTITION_NAME] or {}
  local self = {
    septum = septum, options = options, context = context, number = stored_position.number or 0,
    token = stored_position.token,
    cursor = stored_position.cursor, changed = {}, changed_count = 0, round_keys = {}, batch = context.engine:batch(),
    parser = assert(context.engine:parser "jsonl"),
    page_size = math.max(1, math.min(PAGE_SIZE_MAX, context.batch_size // RECORD_SIZE_ESTIMATE)),
  }
  self.furthest = (unrepeatable_source.furthest(context, PARTITION_NAME, M.before) or {}).number
  if not self.token then self.cursor = self.cursor or "" end
  if context.start == "now" and not stored_position.number then self.cursor = nil end
  if context.once then
    self.token, self.cursor = nil, stored_position.cursor or ""
    return self
  end
  local ok
  ok, message, code = start_watch(self)
  if not ok then return nil, message, code end
  return self
end

local function add_record_line(self, lines, key, stored_value)
  local options <const>, extra_fields = self.options, {}
  if stored_value == nil and not options.deleted then return end
  if options.key then extra_fields[options.key] = key end
  if stored_value == nil then extra_fields[options.deleted] = true end
  lines[#lines + 1] = stored_records.line(self.context.engine, stored_value or "{}", extra_fields)
end

local function build_batch(self, lines)
  self.number = self.number + 1
  self.batch:turn()
  self.batch:seek(0, 0)
  local ok, message, code = self.batch:fill(lines[1] and table.concat(lines, "\n") .. "\n" or "")
  if ok then ok, message, code = self.parser:parse(self.batch, true) end
  if not ok then return nil, message, code end
  self.batch:restore_types()
  return self.batch, PARTITION_NAME, { number = self.number, token = self.token, cursor = self.cursor }
end

local function read_page(self)
  local page, cursor, code = self.septum:page(self.options.prefix, self.cursor, { limit = self.page_size })
  if not page then return nil, cursor, code end
  local lines = {}
  for i = 1, #page, 3 do add_record_line(self, lines, page[i], page[i + 1]) end
  local previous_cursor <const> = self.cursor
  self.cursor = cursor ~= "" and cursor or nil
  local batch, partition, position = build_batch(self, lines)
  -- The records did not fit into a batch, so the next attempt reads a smaller page.
  if not batch then self.cursor, self.page_size = previous_cursor, math.max(1, self.page_size // 2) end
  return batch, partition, position
end

-- Queues the changed keys for reading. The watch's resume token is fetched first, so no concurrent change is missed.
local function queue_changed_keys(self)
  local token, message, code = self.watch:token()
  if not token then return nil, message, code end
  for key in pairs(self.changed) do self.round_keys[#self.round_keys + 1] = key end
  self.changed, self.changed_count, self.next_token = {}, 0, token
  return true
end

local function read_changed_keys(self)
  local keys = table.move(self.round_keys, math.max(1, #self.round_keys - self.page_size + 1), #self.round_keys, 1, {})
  local values, message, code = self.septum:get_many(keys, { raw = true })
  if not values then return nil, message, code end
  local lines = {}
  for _, key in ipairs(keys) do
    add_record_line(self, lines, key, values[key])
    self.round_keys[#self.round_keys] = nil
  end
  local watch_token <const>, next_token = self.token, self.next_token
  if not self.round_keys[1] then self.token, self.next_token = self.next_token, nil end
  local batch, partition, position = build_batch(self, lines)
  if not batch then -- Retry with a smaller page.
    table.move(keys, 1, #keys, #self.round_keys + 1, self.round_keys)
    self.token, self.next_token, self.page_size = watch_token, next_token, math.max(1, self.page_size // 2)
  end
  return batch, partition, position
end

-- Restarts the full scan. Keys that change during the scan are read after it.
local function restart_scan(self)
  self.needs_rescan = false
  local token, message, code = self.watch:token()
  if not token then return nil, message, code end
  self.token, self.cursor, self.round_keys, self.next_token = token, "", {}, nil
  return true
end

-- Starts again with the septum that has the name now, after SWAPDB or after a septum was deleted and created again.
local function follow_name(self)
  local septum <const>, message, code = cluster_data.existing_septum(self.context.node, self.options.septum)
  if not septum then return nil, message, code end
  M.close(self)
  self.septum, self.token, self.cursor, self.round_keys, self.next_token = septum, nil, "", {}, nil
  self.watch, self.watch_error, self.needs_rescan = nil, nil, false
  if self.context.once then return true end
  return start_watch(self)
end

local function read_next(self)
  while true do
    if self.watch_error then return nil, self.watch_error.message, self.watch_error.code end
    if self.needs_rescan then
      local ok, message, code = restart_scan(self)
      if not ok then return nil, message, code end
    end
    if self.cursor then return read_page(self) end
    if self.round_keys[1] then return read_changed_keys(self) end
    if self.context.once then return nil end
    if next(self.changed) then
      local ok, message, code = queue_changed_keys(self)
      if not ok then return nil, message, code end
    else
      wait_for_wake(self)
    end
  end
end

function M.read(self)
  if self.furthest then
    self.number, self.furthest = self.furthest - 1, nil
    return build_batch(self, {})
  end
  if self.is_outdated then
    local ok <const>, message, code = follow_name(self)
    if not ok then return nil, message, code end
  end
  local batch <const>, partition_or_message, position_or_code = read_next(self)
  self.is_outdated = position_or_code == "ECLOSED" -- The engine logs the error, and reads again.
  return batch, partition_or_message, position_or_code
end

-- Returns the number of changed keys still to be read, or nil during the initial scan, whose length is unknown.
function M.lag(self) return not self.cursor and self.changed_count + #self.round_keys or nil end

function M.close(self)
  if self.watch then self.watch:close() end
  self.changed, self.changed_count = {}, 0 -- unblocks on_event() if it is waiting for capacity
end

return M
