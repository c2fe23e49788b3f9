-- Keeps unfinished table copies away from the readers and the constraints of a SQL destination. The source reports the
-- state of each table's copy with every batch (`at.copy_states`). While a copy is unfinished, the table's records go to
-- a shadow table, which has only the key. The first batch after the copy merges the shadow into the table, in one
-- transaction (shadow_merge.lua). A copy has a shadow in two cases:
--
--     it has a truncate record          Readers would see an emptied table.
--     the table has other unique keys   Rows that were read at different times can have the same value.
--
-- Each shadow has a note in mycorrizal_positions, which is committed with the batches. The note is inserted without a
-- value before the shadow is created, and loses its value in the transaction of the merge. A shadow whose note has no
-- value is dropped, so a crash leaves nothing behind. Names are never reused, so a fenced writer cannot do harm.

local core <const> = require "mycorrizal.core"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local described_table <const> = require "mycorrizal.connector.described_table"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local shadow_definition <const> = require "mycorrizal.connector.shadow_definition"
local shadow_merge <const> = require "mycorrizal.connector.shadow_merge"
local table_aliases <const> = require "mycorrizal.connector.table_aliases"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"

local M <const> = {}

local NOTE_PREFIX <const>, WRITER_PREFIX <const> = "\tshadow ", "\twrites "

--- The SQL condition that selects the notes of shadows.
M.NOTES_CONDITION = ("part like '%s%%'"):format(NOTE_PREFIX)

--- "new": no row of the copy precedes this batch. "begun": the copy is not complete at the start of this batch.
---@alias myco.copy_state "new"|"begun"|"done"

---@class myco.shadow The value of a note.
---@field name string The table that receives the rows.
---@field deleted string? The table that receives the keys of deleted rows. It exists if there is a key.
---@field table string The destination table.
---@field source string? A source table whose records the destination table receives.
---@field key string[]
---@field adds_key boolean The destination table gets this key only after the merge. See table_key.lua.
---@field types table<string, string> The definition of each column, as far as the shadow has followed it.
---@field defaulted table<string, true> The columns that a truncate resets, even if records have no values for them.
---@field columns table<string, true> The columns that the merge writes.
---@field replaces boolean? A truncate has arrived, so the merge deletes all rows that the shadow lacks.

--- The functions of one database.
---@class myco.shadow_tables.dialect: myco.shadow_merge.dialect
---@field create fun(adapter: myco.table_adapter, shadow: myco.shadow): any, string?, string?
---@field obstacle (fun(handle: table, target: table, is_partial: boolean): string|false|nil, string?, string?)? Returns
--- why a table cannot have a shadow. `is_partial` is true if the source has tables that are not being copied.
---@field before_copies (fun(handle: table, names: string[]): boolean?, string?, string?)? Called with the tables whose
--- copies have become unfinished. Returns false if the batch is not the next one.

---@class myco.shadow_tables
---@field private handle myco.sql_writer.handle
---@field private at table? The range of the batch that is being written, if its source copies tables.
---@field private by_table table<string, myco.shadow>? Nil if the notes must be read again.
---@field private garbage string[] The names of the shadows to drop.
---@field private copy_states table? The value of `at.copy_states` that has been acted on.
---@field private states table<string, myco.copy_state> The same states, by the name of the destination table.
---@field private written table<myco.shadow, true> The shadows that the batch writes to.
---@field private is_noted table<string, true> The tables that this edge is known to write to.
local Shadows <const> = {}
Shadows.__index = Shadows

---@param handle myco.sql_writer.handle
---@return myco.shadow_tables
function M.new(handle)
  table_aliases.add_writer(handle)
  return setmetatable({ handle = handle, states = {}, written = {}, is_noted = {} }, Shadows)
end

--- Drops what is cached, because a transaction has failed.
function Shadows:forget() self.by_table, self.copy_states, self.written = nil, nil, {} end

local function note_sql(self, name, shadow)
  local handle <const> = self.handle
  return handle.driver.positions.note_sql(handle.session, handle.owner, NOTE_PREFIX .. name,
    shadow and json.encode(shadow))
end

-- Runs `work` in a transaction, unless this writer is fenced (an error) or the batch is not the next one (false).
local function transact(self, work)
  local handle <const> = self.handle
  local verdict, message, code = handle.driver.positions.begin(handle.session, handle.owner, self.at)
  local ok = verdict and false
  if verdict == "go" then ok, message, code = work() end
  if ok then ok, message, code = handle.session:query "commit" end
  if ok then return true end
  if not handle.session.closed then handle.session:query "rollback" end
  if ok == false then return false end
  return nil, message, code
end

local function store_note(self, name, shadow)
  return transact(self, function() return self.handle.session:query(note_sql(self, name, shadow)) end)
end

local function drop_garbage(self)
  local handle <const> = self.handle
  while self.garbage[1] do
    local name <const> = table.remove(self.garbage)
    local ok, message, code =
      handle.session:query(("drop table if exists %s; drop table if exists %s_deleted"):format(name, name))
    if code == "EDENIED" then
      ok = true
      handle.context.log("warn", ("drop the unused tables %s and %s_deleted, if they exist, because the workflow "
        .. "cannot: %s"):format(name, name, message))
    end
    core.fault "shadow.dropped"
    if not ok then return nil, message, code end
    ok, message, code = handle.driver.positions.forget(handle.session, handle.owner, { NOTE_PREFIX .. name })
    if not ok then return nil, message, code end
  end
  return true
end

local function load_notes(self)
  local handle <const> = self.handle
  return transact(self, function()
    local rows <const>, message, code = handle.session:query(
      ("select part, source from mycorrizal_positions where %s and %s"):format(handle.owner.where, M.NOTES_CONDITION))
    if not rows then return nil, message, code end
    self.by_table, self.garbage = {}, {}
    for _, row in ipairs(rows) do
      local shadow <const>, name <const> = row[2] and json.decode(row[2]), row[1]:sub(#NOTE_PREFIX + 1)
      if shadow then self.by_table[shadow.table] = shadow else table.insert(self.garbage, name) end
    end
    return true
  end)
end

-- Ends a shadow. `work` runs in the same transaction.
local function close_shadow(self, shadow, work)
  local ok <const>, message, code = transact(self, function()
    local is_done <const>, err, err_code = work()
    if not is_done then return nil, err, err_code end
    core.fault "shadow.closing"
    return self.handle.session:query(note_sql(self, shadow.name))
  end)
  if not ok then return ok, message, code end
  core.fault "shadow.closed"
  self.by_table[shadow.table] = nil
  table.insert(self.garbage, shadow.name)
  return drop_garbage(self)
end

local function discard_shadow(self, shadow)
  self.handle.context.log("info", ("discarding the unfinished copy of table %s"):format(shadow.table))
  return close_shadow(self, shadow, function() return true end)
end

-- ── The end of a copy ──

local function combine_states(a, b) return a and b and a ~= b and "begun" or a or b end

--- Returns the state of the copies into a destination table, or nil if the source does not report one.
---@param table_name string
---@param source string? A source table that is written to this table.
---@return myco.copy_state?
function Shadows:state_of(table_name, source)
  return self.at and combine_states(self.states[table_name], self.at.copy_states[source])
end

--- Returns the names of the destination tables of all source tables.
---@return string[]
function Shadows:table_names()
  local names <const> = {}
  for name in pairs(self.states) do names[#names + 1] = name end
  return names
end

local function merge_shadow(self, shadow)
  local handle <const> = self.handle
  local adapter <const> = handle.tables:adapter(shadow.table)
  adapter.target, adapter.future_key = nil, shadow.adds_key and shadow.key or nil
  local ok, message, code, is_missing = adapter:load()
  if ok then ok, message, code = shadow_definition.follow(self.handle.tables, adapter.target, shadow) end
  if ok then
    handle.context.log("info", ("applying the copy of table %s"):format(shadow.table))
    ok, message, code = close_shadow(self, shadow, shadow_merge.plan(handle, adapter.target, shadow))
  end
  if ok ~= nil then return ok end
  local remedy <const> = is_missing and ". Create the table, or copy it again with `mycorrizal workflow resync`"
    or code == "ENOTCONN" and ". If the table is large, raise the destination's option `patience`" or ""
  return handle.tables:blame(shadow.source,
    ("cannot apply the copy of table %s: %s%s"):format(shadow.table, message, remedy), code)
end

local function index_states(self, copy_states)
  local options <const> = self.handle.options
  self.states = {}
  for source, state in pairs(copy_states) do
    local name <const> = table_mapping.find(options, source) or source
    self.states[name] = combine_states(self.states[name], state)
  end
end

--- Prepares for a batch: merges the shadows of the copies that have finished, and drops those of abandoned copies.
---@param at { copy_states: table<string, myco.copy_state>? }
---@return true?
---@return string? message
---@return string? code
function Shadows:begin_batch(at)
  self.at, self.written = self.handle.options.changes and at.copy_states and at or nil, {}
  if not self.at or at.copy_states == self.copy_states then return true end
  local old_states <const> = self.copy_states and self.states or {}
  index_states(self, at.copy_states)
  local ok, message, code = true, nil, nil
  if not self.by_table then ok, message, code = load_notes(self) end
  if ok then ok, message, code = drop_garbage(self) end
  for name, shadow in pairs(ok and self.by_table or {}) do
    local state <const> = self:state_of(name, shadow.source)
    if ok and state == "done" then ok, message, code = merge_shadow(self, shadow) end
    if ok and not state then
      self.handle.context.log("warn", ("the source has abandoned the copy of table %s. If the workflow still writes to "
        .. "that table, it lacks changes: copy it again with `mycorrizal workflow resync`"):format(name))
      ok, message, code = discard_shadow(self, shadow)
    end
  end
  local before_copies <const>, copied_tables <const> = self.handle.driver.shadows.before_copies, {}
  for name, state in pairs(self.states) do
    if state ~= "done" and (old_states[name] or "done") == "done" then copied_tables[#copied_tables + 1] = name end
  end
  if ok and before_copies and copied_tables[1] then ok, message, code = before_copies(self.handle, copied_tables) end
  if ok == nil then return nil, message, code end
  if ok then self.copy_states = at.copy_states else self.at = nil end -- Otherwise the batch will not be written.
  return true
end

-- ── The beginning of a copy ──

--- Several sources of a workflow can write to one table. The merge of one would then delete the rows of the others.
---@param target myco.table_adapter.target
---@return string|false|nil reason
---@return string? message
---@return string? code
function Shadows:find_other_writer(target)
  local handle <const> = self.handle
  if not table_aliases.may_share_tables(handle) then return false end
  local rows <const>, message, code = handle.session:query(
    ("select part from mycorrizal_positions where (part = %s or lower(part) like '%s%s') and not (%s)"):format(
      handle.driver.shadows.quote_text(handle.session, WRITER_PREFIX .. target.table), WRITER_PREFIX,
      table_aliases.like_pattern(target.table), handle.owner.where))
  if not rows then return nil, message, code end
  for _, row in ipairs(rows) do
    local is_same <const>, err, err_code = table_aliases.refers_to(handle, target, row[1]:sub(#WRITER_PREFIX + 1))
    if is_same ~= false then return is_same and "another source writes to it too", err, err_code end
  end
  return false
end

local function note_writer(self, table_name)
  local handle <const> = self.handle
  if self.is_noted[table_name] or not table_aliases.may_share_tables(handle) then return true end
  local ok <const>, message, code =
    handle.session:query(handle.driver.positions.note_sql(handle.session, handle.owner, WRITER_PREFIX .. table_name))
  self.is_noted[table_name] = ok and true
  return ok, message, code
end

local function new_shadow(self, adapter)
  local target <const>, key <const> = adapter.target, shadow_definition.key_of(adapter.target)
  local name <const> = "mycorrizal_shadow_" .. core.hash(("%s %s %s %d"):format(
    self.handle.owner.key, adapter.options.table, loop.wall_ms(), math.random(1 << 60))):sub(1, 16):lower()
  local defaulted <const> = {}
  for _, column in ipairs(target.columns) do
    defaulted[column.name] = not (column.is_counter or column.is_identity) or nil
  end
  return {
    name = name, deleted = key[1] and name .. "_deleted", table = adapter.options.table, source = adapter.source,
    key = key, adds_key = adapter.future_key ~= nil, types = shadow_definition.types_of(target),
    defaulted = defaulted, columns = {},
  }
end

local function write_in_place(self, adapter, reason)
  if adapter.future_key then return nil, reason, "EDENIED" end
  adapter.lacks_shadow = self.copy_states
  described_table.warn_once(adapter, ("table %s is copied in place, so it is incomplete until its copy ends: %s")
    :format(adapter.options.table, reason))
  return false
end

local function find_obstacle(self, adapter, has_truncate)
  local find <const>, is_partial = self.handle.driver.shadows.obstacle, false
  for _, state in pairs(find and has_truncate and self.states or {}) do is_partial = is_partial or state == "done" end
  local obstacle, message, code = false, nil, nil
  if find then obstacle, message, code = find(self.handle, adapter.target, is_partial) end
  if obstacle ~= false or not has_truncate then return obstacle, message, code end
  return self:find_other_writer(adapter.target)
end

local function open_shadow(self, adapter, has_truncate)
  local obstacle, message, code = find_obstacle(self, adapter, has_truncate)
  if obstacle == nil then return nil, message, code end
  if obstacle then return write_in_place(self, adapter, obstacle) end
  local shadow <const> = new_shadow(self, adapter)
  local ok
  ok, message, code = store_note(self, shadow.name)
  if not ok then return ok, message, code end
  ok, message, code = self.handle.driver.shadows.create(adapter, shadow)
  core.fault "shadow.created"
  if code == "EDENIED" then
    table.insert(self.garbage, shadow.name)
    return write_in_place(self, adapter, "cannot create its shadow table: " .. message)
  end
  if ok then ok, message, code = store_note(self, shadow.name, shadow) end
  if not ok then return ok, message, code end
  self.by_table[shadow.table] = shadow
  return shadow
end

-- Returns the shadow that receives a table's part of the batch, or false.
local function find_shadow(self, adapter, has_truncate)
  local name <const>, target <const> = adapter.options.table, adapter.target
  local shadow, state = self.by_table[name], self:state_of(name, adapter.source)
  local ok, message, code = note_writer(self, name)
  local starts_again <const> = shadow and (has_truncate or state == "new")
  if ok and starts_again and not deep_equal(shadow_definition.key_of(target), shadow.key) then
    ok, message, code = discard_shadow(self, shadow)
    shadow = nil
  end
  if ok and shadow then ok, message, code = shadow_definition.follow(self.handle.tables, target, shadow) end
  if not ok or shadow then return ok and shadow, message, code end
  local may_conflict <const> = state == "new" and target.has_other_unique and target.keys[1] ~= nil
  if not state or state == "done" or adapter.lacks_shadow == self.copy_states then return false end
  if not (has_truncate or may_conflict or adapter.future_key) then return false end
  return open_shadow(self, adapter, has_truncate)
end

-- Returns a stand-in for an adapter. It has the same rows, and writes them to the table `name`.
local function redirect(adapter, name)
  local columns <const> = {}
  for i, column in ipairs(adapter.target.columns) do
    columns[i] = merge_tables(column, { identity = false, is_computed = false })
  end
  return setmetatable({
    target = merge_tables(adapter.target, {
      table = name, sql = name, only_sql = name, columns = columns, has_other_unique = false, is_referenced = false,
      has_cascades = false, has_triggers = false, triggers = false, is_shadow = true,
    }),
  }, { __index = adapter })
end

--- Returns the tables that hold the current rows of an adapter's table: the table, its shadow, or both.
---@param adapter myco.table_adapter
---@return myco.table_adapter.target[]
function Shadows:targets_of(adapter)
  local shadow <const> = self.at and self.by_table[adapter.options.table]
  if not shadow then return { adapter.target } end
  return { redirect(adapter, shadow.name).target, not shadow.replaces and adapter.target or nil }
end

--- Redirects the groups of one table to its shadow, if it has or needs one. This may add groups to the list.
---@param adapter myco.table_adapter
---@param groups myco.workflow.tables.group[]
---@return true?
---@return string? message
---@return string? code
function Shadows:redirect(adapter, groups)
  if not self.at then return true end
  local has_truncate = false
  for _, group in ipairs(groups) do has_truncate = has_truncate or group.what == "truncate" end
  local shadow <const>, message, code = find_shadow(self, adapter, has_truncate)
  if not shadow then return shadow == false or nil, message, code end
  if has_truncate then shadow.replaces, shadow.columns = true, merge_tables(shadow.defaulted) end
  self.written[shadow] = true
  local part <const> = redirect(adapter, shadow.name)
  local deleted_part <const> = shadow.deleted and not shadow.replaces and redirect(adapter, shadow.deleted)
  for i = 1, #groups do
    local group <const> = groups[i]
    group.part, group.may_miss = part, group.may_miss or self:state_of(shadow.table, shadow.source) == "new"
    for _, index in ipairs(group.columns) do shadow.columns[adapter.target.columns[index].name] = true end
    for _, column in ipairs(group.resets or {}) do shadow.columns[column.name] = true end
    if deleted_part and (group.what == "delete" or group.what == "move") then
      groups[#groups + 1] = merge_tables(group, { what = "put", part = deleted_part })
    end
  end
  return true
end

--- Returns the statements that must be committed with the batch, each followed by a semicolon.
---@return string
function Shadows:notes_sql()
  local statements <const> = {}
  for shadow in pairs(self.written) do statements[#statements + 1] = note_sql(self, shadow.name, shadow) .. "; " end
  return table.concat(statements)
end

return M
