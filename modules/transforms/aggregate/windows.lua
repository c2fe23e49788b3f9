-- Groups of records that are open: by the window of time that they belong to, and by the values that they share. A
-- window is closed once a record came that is so much later, or when nothing came for as long.

local fields <const> = require "transforms.aggregate.fields"
local json <const> = require "mycorrizal.json"
local record <const> = require "mycorrizal.record"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local NEVER <const> = -(1 << 62) -- A time in ms that lies before all records.
local VERSION <const> = 2        -- The version of the stored state.

---@class transforms.aggregate.group
---@field time integer where its window begins, in ms since 1970
---@field by string[] the values that its records share, as JSON, in the spelling of its first record
---@field states any[] of the fields

---@class transforms.aggregate.windows
---@field private options table
---@field private fields transforms.aggregate.field[]
---@field private every_ms integer 0: one window for all
---@field private late_ms integer
---@field groups table<string, transforms.aggregate.group>
---@field count integer
---@field high_ms integer of the records
---@field closed_ms integer what lies before it was closed
local Windows <const> = {}
Windows.__index = Windows

-- Adds partial results to a group's states.
local function merge(all_fields, states, partials)
  for i, field in ipairs(all_fields) do
    if partials[i] then states[i] = field.next(states[i] or nil, partials[i]) else states[i] = states[i] or false end
  end
end

-- A state without a version has its groups under the keys that the records wrote, and uses 0 for "never".
-- Groups whose values are equal become one.
local function upgrade(kept, all_fields)
  local keys, groups = {}, {}
  for key in pairs(kept.groups) do keys[#keys + 1] = key end
  table.sort(keys)
  for _, old_key in ipairs(keys) do
    local group <const> = kept.groups[old_key]
    local key <const> = ("%d %s"):format(group.time, record.canonical(table.concat(group.by, "\0")))
    if groups[key] then
      local partials = {}
      for i, field in ipairs(all_fields) do partials[i] = group.states[i] and field.partial(group.states[i]) end
      merge(all_fields, groups[key].states, partials)
    else
      groups[key] = group
    end
  end
  return {
    groups = groups, high_ms = kept.high_ms == 0 and NEVER or kept.high_ms,
    closed_ms = kept.closed_ms == 0 and NEVER or kept.closed_ms,
  }
end

---@param options table
---@param kept { groups: table, high_ms: integer, closed_ms: integer, version: integer? }?
---@return transforms.aggregate.windows
function M.new(options, kept)
  local all_fields <const> = assert(fields.read(options.fields))
  if kept and not kept.version then kept = upgrade(kept, all_fields) end
  kept = kept or { groups = {}, high_ms = NEVER, closed_ms = NEVER }
  local count = 0
  for _ in pairs(kept.groups) do count = count + 1 end
  return setmetatable({
    options = options, fields = all_fields, every_ms = math.floor(options.every * 1000),
    late_ms = math.floor(options.late * 1000), groups = kept.groups, count = count, high_ms = kept.high_ms,
    closed_ms = kept.closed_ms,
  }, Windows)
end

-- Adds partial results to the group that has the canonical values `by`. A new group shows the values as `written`.
-- Returns false if the group is new and too many groups are open.
local function store(self, start, by, written, partials)
  local key <const> = start .. " " .. by
  local group = self.groups[key]
  if not group then
    if self.count >= self.options.groups then return false end
    group = { time = start, by = {}, states = {} }
    for value in written:gmatch "[^\0]+" do group.by[#group.by + 1] = value end
    self.groups[key], self.count = group, self.count + 1
  end
  merge(self.fields, group.states, partials)
  return true
end

-- A year before 1000 also gets four digits.
local function show_time(ms)
  local shown <const> = text.show_time(ms)
  return ("0"):rep(#"1970-01-01T00:00:00Z" - #shown) .. shown
end

-- Adds a record to its group, whole or not at all.
local function add(self, time, by, values)
  local start = self.every_ms > 0 and time // self.every_ms * self.every_ms or 0
  if self.every_ms > 0 and start + self.every_ms <= self.closed_ms then
    return ("the record arrived after the window starting at %s was closed: increase `late` to wait longer for delayed "
      .. "records")
      :format(show_time(start))
  end
  local partials = {}
  for i, field in ipairs(self.fields) do
    local wrong
    if values[i] then partials[i], wrong = field.read(values[i]) end
    if wrong then return ("%s: %s"):format(field.name, wrong) end
  end
  local written <const> = table.concat(by, "\0")
  if not store(self, start, record.canonical(written), written, partials) then return nil, true end
  self.high_ms = math.max(self.high_ms, time)
end

--- Adds records one by one, from the row `first` on. Returns the same as Windows:add().
---@param batch myco.record.batch
---@param now_ms integer
---@param first integer
---@return { row: integer, reason: string }[]?
function Windows:add_rows(batch, now_ms, first)
  local options <const>, columns, values_of, failures = self.options, {}, {}, {}
  for i, name in ipairs(options.by or {}) do columns[i] = batch:column(name, true) end
  for i, field in ipairs(self.fields) do values_of[i] = field.of and batch:column(field.of, true) end
  local times, rows = batch:column(options.time or "time"), {}
  for row in pairs(times) do rows[#rows + 1] = row >= first and row or nil end
  table.sort(rows)
  for _, row in ipairs(rows) do
    local time = now_ms ---@type integer|false|nil
    if options.time then time = times[row] and text.read_time(times[row]) end
    local reason = ("field %s: %s is not a valid time"):format(options.time, times[row] or "null")
    if time then
      local by, values = {}, {}
      for i, column in ipairs(columns) do by[i] = column[row] or "null" end
      for i in ipairs(self.fields) do values[i] = not values_of[i] and "1" or values_of[i][row] end
      local is_full
      reason, is_full = add(self, time, by, values)
      if is_full then return nil end
    end
    if reason then failures[#failures + 1] = { row = row, reason = reason } end
  end
  return failures
end

--- Adds the records of a batch, and returns those that failed. Returns nil if too many groups are open.
---@param batch myco.record.batch
---@param now_ms integer
---@return { row: integer, reason: string }[]?
function Windows:add(batch, now_ms)
  local summary <const>, high_ms <const>, rest <const> = batch:summarize {
    by = self.options.by or {}, measures = self.fields, time = self.options.time, now_ms = now_ms,
    every_ms = self.every_ms, closed_ms = self.closed_ms,
  }
  for _, partials in ipairs(summary) do
    if not store(self, partials.start_ms, partials.by, partials.written or partials.by, partials) then return nil end
  end
  self.high_ms = math.max(self.high_ms, high_ms)
  if rest then return self:add_rows(batch, now_ms, rest) end
  return {}
end

-- As a line of JSON, without its end.
local function show(self, group)
  local parts, options = {}, self.options
  if self.every_ms > 0 then
    parts[1] = ('%s:"%s"'):format(json.encode(options.time or "time"), show_time(group.time))
  end
  for i, name in ipairs(options.by or {}) do parts[#parts + 1] = ("%s:%s"):format(json.encode(name), group.by[i]) end
  for i, field in ipairs(self.fields) do
    local state = group.states[i]
    parts[#parts + 1] = ("%s:%s"):format(json.encode(field.name), state and field.show(state) or field.empty)
  end
  return ("{%s}"):format(table.concat(parts, ","))
end

--- Whether a window is to be closed by now.
---@param is_quiet boolean nothing came for as long as a window lasts
---@return boolean
function Windows:is_due(is_quiet)
  if self.every_ms == 0 or self.count == 0 then return false end
  if is_quiet then return true end
  local until_ms <const> = self.high_ms - self.late_ms
  for _, group in pairs(self.groups) do
    if group.time + self.every_ms <= until_ms then return true end
  end
  return false
end

--- Closes the windows that are due, or all of them, and gives what became of their groups.
---@param is_all boolean
---@return string[] lines
function Windows:close(is_all)
  local until_ms, closed, lines = self.high_ms - self.late_ms, {}, {}
  for key, group in pairs(self.groups) do
    if is_all or self.every_ms > 0 and group.time + self.every_ms <= until_ms then closed[#closed + 1] = key end
  end
  table.sort(closed, function(a, b)
    local first, second = self.groups[a], self.groups[b]
    if first.time ~= second.time then return first.time < second.time end
    return a < b
  end)
  for i, key in ipairs(closed) do
    local group = self.groups[key]
    lines[i] = show(self, group)
    self.closed_ms = math.max(self.closed_ms, group.time + self.every_ms)
    self.groups[key], self.count = nil, self.count - 1
  end
  return lines
end

--- What a later one goes on with.
---@return table
function Windows:kept()
  return { version = VERSION, groups = self.groups, high_ms = self.high_ms, closed_ms = self.closed_ms }
end

return M
