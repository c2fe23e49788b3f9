-- Keeps change records (CDC) correct through transforms. A step that renames or converts a field does the same
-- in `_old`, the row's previous key. A step that would make a destination miss a change stops the workflow instead.

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local json <const> = require "mycorrizal.json"
local plan <const> = require "mycorrizal.workflow.definition.plan"
local positions <const> = require "mycorrizal.connector.positions"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"

local M <const> = {}

local REMOVED <const> = "the step removes the field %s, without which the destination cannot apply this %s: retain "
  .. "the fields _op, _table, _old and _unchanged, or set changes = false on the destination"
local DERIVED <const> = "the update changes the field %s, and the step cannot derive the previous key from it: compute "
  .. "%s in a Lua function that also sets _old.%s if the record has `_old`"
local NOT_DERIVED <const> = "the update changes the row's key, and the function sets the field %s but not the previous "
  .. "key: also set _old.%s if the record has `_old`"

--- Is called after the steps with a change's `_op`, which is false if they removed the field, and nil if the record is
--- gone. Returns why a destination would miss the change, or nil.
---@alias myco.workflow.change_check fun(operation: string|false|nil): string?

---@class myco.workflow.change_fields
---@field private step myco.workflow.step
---@field private effect myco.workflow.step_effect
---@field private keys table<string, true> The key fields of the destinations, by their names after the step.
---@field private needs_operation boolean A destination would store a delete without `_op` over the deleted row.
---@field private old_steps any? The compiled step that changes `_old`.
local ChangeFields <const> = {}
ChangeFields.__index = ChangeFields

-- Returns the key fields of a destination that applies changes. Without any, a SQL destination uses the primary key.
local function destination_keys(step)
  local options <const> = step.options
  local key <const> = options.key or options.id_field or options.name or step.side.options.tables and {}
  return type(key) == "string" and { key } or key
end

-- Returns the key fields of the destinations that apply the changes that `step` emits, or nil if there is none.
local function keys_after(step, keys)
  for _, successor in ipairs(step.next) do
    if successor.role == "transform" and not aggregating_step.is_aggregating(successor) then
      keys = keys_after(successor, keys)
      for old_name, new_name in pairs(keys and successor.kind == "rename" and successor.options.fields or {}) do
        keys[old_name] = keys[old_name] or keys[new_name]
      end
    elseif successor.role == "destination" and successor.options.changes and destination_keys(successor) then
      keys = keys or {}
      for _, key in ipairs(destination_keys(successor)) do keys[key] = true end
    end
  end
  return keys
end

-- Returns whether a step's option, which may be a Lua function, contains the name `_op`.
local function mentions_operation(value)
  if type(value) == "function" then value = select(2, pcall(string.dump, value, true)) end
  for key, member in pairs(type(value) == "table" and value or {}) do
    if key ~= "where" and mentions_operation(member) then return true end
  end
  return type(value) == "string" and value:find "%f[_]_op" ~= nil
end

-- Returns whether an earlier step derives a field from `_op`, such as a flag for deleted rows.
local function is_operation_saved(step)
  for _, earlier in ipairs(step.after) do
    local effect <const> = earlier.role == "transform" and step_effects.of(earlier)
    local may_assign <const> = earlier.fn or effect and (effect.assigned or effect.is_unknown)
    if may_assign and mentions_operation(earlier.fn or earlier.options) or is_operation_saved(earlier) then
      return true
    end
  end
  return false
end

local function removes_operation(effect)
  return effect.kept and not effect.kept._op or effect.removed and effect.removed._op
end

-- Returns whether the records that reach a step can still have the field `_op`.
local function may_receive_operation(step)
  for _, earlier in ipairs(step.after) do
    if earlier.role ~= "transform" then return true end
    if not removes_operation(step_effects.of(earlier)) and may_receive_operation(earlier) then return true end
  end
  return false
end

local function renaming_function(new_names)
  return function(change)
    local old <const>, values <const> = change._old, {}
    if type(old) ~= "table" and type(old) ~= "userdata" then return end
    for name, new_name in pairs(new_names) do values[new_name], old[name] = old[name], nil end
    for name, value in pairs(values) do old[name] = value end
  end
end

-- Returns the step that does to `_old` what `step` does to the record, or nil.
local function step_for_old(step, effect)
  if effect.renamed then return renaming_function(effect.renamed) end
  if not effect.converted and not effect.edits_text then return nil end
  local spec <const>, fields <const> = plan.to_engine_step(step), {}
  for key, value in pairs(step.options.fields or {}) do
    local old_field <const> = "_old." .. (type(key) == "string" and key or value)
    if (effect.converted or {})[old_field] == nil then
      if type(key) == "string" then fields[old_field] = value else fields[#fields + 1] = old_field end
    end
  end
  spec.fields = fields
  return next(fields) and spec or nil
end

-- Returns the reason why a change cannot pass a step that removes fields, or nil.
local function check_removal(self, operation, has_new_key, unchanged)
  local kept <const> = self.effect.kept
  if removes_operation(self.effect) then
    if not self.needs_operation then return nil end
    if has_new_key or operation == "delete" or operation == "truncate" then return REMOVED:format("_op", operation) end
  end
  if kept and has_new_key and not kept._old then return REMOVED:format("_old", operation) end
  for field in pairs(unchanged and kept and not kept._unchanged and kept or {}) do
    if unchanged:find(json.encode(field), 1, true) then return REMOVED:format("_unchanged", operation) end
  end
  return nil
end

-- Returns the rows whose `_old` differs in a key field. If the key is unknown, these are all rows with `_old`.
local function rows_with_new_key(self, batch, olds)
  if not next(self.keys) or not next(olds) then return olds end
  local rows <const> = {}
  for key in pairs(self.keys) do
    local values <const> = batch:column(key)
    for row, old_value in pairs(batch:column("_old." .. key)) do
      if old_value and old_value ~= values[row] then rows[row] = true end
    end
  end
  return rows
end

local function if_present(reason)
  return reason and function(operation) return operation ~= nil and reason or nil end
end

local function find_lost_changes(self, batch, olds)
  local unchanged <const>, has_new_key <const> = batch:column "_unchanged", rows_with_new_key(self, batch, olds)
  local checks <const> = {}
  for row, operation in pairs(batch:column "_op") do
    checks[row] = operation and if_present(check_removal(self, operation, has_new_key[row], unchanged[row])) or nil
  end
  return checks
end

-- Finds the updates that change a field from which the step derives a key.
local function find_derived_key_changes(self, batch)
  local checks <const> = {}
  for key in pairs(self.keys) do
    local formula <const> = not self.effect.assigned["_old." .. key] and self.step.options.fields[key] or ""
    for field in formula:gmatch "[%w_\128-\255]+" do
      local values <const> = batch:column(field)
      for row, old_value in pairs(batch:column("_old." .. field)) do
        if old_value and old_value ~= values[row] then checks[row] = if_present(DERIVED:format(field, key, key)) end
      end
    end
  end
  return checks
end

local function read_keys(self, batch)
  local columns <const> = {}
  for key in pairs(self.keys) do columns[key] = { new = batch:column(key), old = batch:column("_old." .. key) } end
  return columns
end

-- Finds the updates of a key, to check that a function which changes a destination's key also changes it in `_old`.
local function find_key_updates(self, batch, olds)
  local checks <const>, before <const> = {}, read_keys(self, batch)
  local after
  for row in pairs(olds) do
    checks[row] = function(operation)
      after = after or read_keys(self, batch)
      for key, was in pairs(operation and before or {}) do
        if after[key].new[row] ~= was.new[row] and after[key].old[row] == was.old[row] then
          return NOT_DERIVED:format(key, key)
        end
      end
    end
  end
  return checks
end

--- Prepares a batch that is about to enter the step.
---@param batch myco.record.batch
---@return table<integer, myco.workflow.change_check>? checks By row.
function ChangeFields:prepare(batch)
  if not next(batch:keyed { "_op" }) then return nil end
  local olds <const> = batch:keyed { "_old" }
  if self.step.fn then return next(olds) and find_key_updates(self, batch, olds) end
  if self.effect.kept or self.effect.removed then return find_lost_changes(self, batch, olds) end
  if next(olds) and self.old_steps then
    self.old_steps:run(batch)
  elseif next(olds) and self.effect.assigned then
    return find_derived_key_changes(self, batch)
  end
end

--- Runs the checks from prepare() after the steps, and fails at the first change that a destination would miss.
---@param batch myco.record.batch
---@param checks table<integer, myco.workflow.change_check>
---@param at { part: string, place: string? }
---@return true?
---@return string? message
---@return string? code
function ChangeFields:verify(batch, checks, at)
  if not next(checks) then return true end
  local operations <const>, rows <const> = batch:column "_op", {}
  for row in pairs(checks) do rows[#rows + 1] = row end
  table.sort(rows)
  for _, row in ipairs(rows) do
    local reason <const> = checks[row](operations[row])
    if reason then
      return nil, ("%s: %s: %s"):format(self.step.name, positions.locate(batch, at, row), reason), "EINVAL"
    end
  end
  return true
end

--- Returns a transform as the record engine takes it. Before a destination that applies changes, a filter passes the
--- deletes and truncates that lack its columns.
---@param step myco.workflow.step
---@return table|function
function M.to_engine_step(step)
  local spec <const> = plan.to_engine_step(step)
  if step.kind == "filter" and keys_after(step) then spec.changes = true end
  return spec
end

--- Returns whether batches must be prepared before a transform. A hidden value must not stay readable in `_old`, so
--- that applies to `hash` and `mask` with any destination.
---@param step myco.workflow.step
---@return boolean
function M.is_needed(step)
  local effect <const> = step_effects.of(step) or {}
  local is_relevant <const> = effect.kept or removes_operation(effect) or effect.renamed
    or effect.converted or effect.edits_text or step.kind == "format" or step.kind == "compute"
    or step.fn and may_receive_operation(step)
  return effect.obscures or is_relevant and keys_after(step) ~= nil or false
end

---@param engine myco.record.engine
---@param step myco.workflow.step A step for which is_needed() is true.
---@return myco.workflow.change_fields?
---@return string? message
---@return string? code
function M.new(engine, step)
  local effect <const> = assert(step_effects.of(step))
  local old_step <const>, old_steps, message, code = step_for_old(step, effect), nil, nil, nil
  if old_step then old_steps, message, code = engine:steps { old_step } end
  if old_step and not old_steps then return nil, message, code end
  local keys <const> = keys_after(step) or {}
  -- Records without `_op` are appended if the destination has no key, or if its key includes the time of the change.
  local needs_operation <const> = next(keys) ~= nil and not keys._time and not is_operation_saved(step)
  local self <const> = setmetatable({
    step = step, effect = effect, keys = keys, needs_operation = needs_operation, old_steps = old_steps,
  }, ChangeFields)
  return self
end

return M
