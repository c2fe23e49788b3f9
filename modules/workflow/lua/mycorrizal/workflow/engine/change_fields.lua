-- Keeps change records (CDC) correct through transforms. A step that renames or converts a field does the same
-- in `_old`, the row's previous key. A step that would make a destination miss a change stops the workflow instead.

local field_origins <const> = require "mycorrizal.workflow.engine.field_origins"
local json <const> = require "mycorrizal.json"
local plan <const> = require "mycorrizal.workflow.definition.plan"
local replica_edge <const> = require "mycorrizal.workflow.engine.replica_edge"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

local keys_after <const>, removes_operation <const> = replica_paths.keys_after, replica_paths.removes_operation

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
---@field step myco.workflow.step
---@field effect myco.workflow.step_effect
---@field keys table<string, true> The key fields of the destinations, by their names after the step.
---@field needs_operation boolean
---@field old_step table|function|nil The step that changes `_old`.
---@field old_steps any? Its compiled form.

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

-- Returns whether a destination would store a delete without `_op` over the deleted row.
local function needs_operation(step) return replica_paths.overwrites_rows(step) and not is_operation_saved(step) end

local function renaming_function(new_names)
  return function(change)
    local old <const>, unchanged <const>, values <const> = change._old, change._unchanged, {}
    for i, name in ipairs(type(unchanged) == "table" and unchanged or {}) do unchanged[i] = new_names[name] or name end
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

-- Returns a row whose update changes a field from which the step derives `key`, and the reason why that is a problem.
local function find_derived_change(step, key, before, is_wanted)
  for field in pairs(step_inputs.of(step).derives[key] or {}) do
    local values <const> = before:column(field)
    for row, old_value in pairs(before:column("_old." .. field)) do
      if old_value and old_value ~= values[row] and is_wanted(row) then return row, DERIVED:format(field, key, key) end
    end
  end
end

-- The same for a function or program that changes `key`, but not its previous value.
local function find_custom_change(key, before, after, new_rows, is_wanted)
  local values <const>, old_values <const> = before:column(key), before:column("_old." .. key)
  local new_values <const>, new_old_values <const> = after:column(key), after:column("_old." .. key)
  for row in pairs(before:keyed { "_old" }) do
    local new_row <const> = new_rows and new_rows[row] or row
    if new_values[new_row] ~= values[row] and new_old_values[new_row] == old_values[row] and is_wanted(row) then
      return row, NOT_DERIVED:format(key, key)
    end
  end
end

-- Lets the destinations check that a step which makes a field of their key also makes its previous value.
local function report_key_changes(step, batch, pass)
  local before <const> = batch:copy()
  return function(new_rows)
    local after <const>, tables <const> = batch:copy(), batch:column "_table"
    replica_edge.report(pass.range, { step = step, wrong_old = function(key, names)
      local function is_wanted(row)
        local name <const> = tables[new_rows and new_rows[row] or row]
        return name ~= nil and (not names or names[name or ""] or not (pass.schemas or {})[next(names)])
      end
      local row, reason
      if step_inputs.is_custom(step) then
        row, reason = find_custom_change(key, before, after, new_rows, is_wanted)
      else
        row, reason = find_derived_change(step, key, before, is_wanted)
      end
      return row and pass.describe(before, row, reason)
    end })
  end
end

-- Prepares a batch that is about to enter a step that removes, renames or converts fields. Returns the checks for
-- afterwards, by row.
---@return table<integer, myco.workflow.change_check>?
local function prepare(self, batch, engine)
  local olds <const> = batch:keyed { "_old" }
  if self.effect.kept or self.effect.removed then return find_lost_changes(self, batch, olds) end
  if self.old_step and (next(olds) or self.effect.renamed and next(batch:keyed { "_unchanged" })) then
    self.old_steps = self.old_steps or assert(engine:steps { self.old_step })
    self.old_steps:run(batch)
  end
end

-- Reports an update or delete that a step turns into an ordinary record, which a destination then appends.
local function report_appended(step, batch, pass)
  for row, operation in pairs(pass.operations) do
    if operation == "update" or operation == "delete" or operation == "truncate" then
      local reason <const> = REMOVED:format("_op", operation)
      return replica_edge.report(pass.range, {
        step = step, lost_operation = pass.describe(batch, row, reason), warning = step.name .. ": " .. reason,
      })
    end
  end
end

--- Returns a transform as the record engine takes it. Before a destination that applies changes, a filter passes the
--- deletes and truncates that lack its columns, and `keep` retains `_copying` with `_op`.
---@param step myco.workflow.step
---@return table|function
function M.to_engine_step(step)
  local spec <const> = plan.to_engine_step(step)
  if step.kind == "filter" and keys_after(step) then spec.changes = true end
  if step.kind == "keep" and keys_after(step) and not removes_operation(step_effects.of(step)) then
    spec.fields = { "_copying", table.unpack(spec.fields) }
  end
  return spec
end

--- Returns whether a step removes `_op` from deletes that a destination must apply.
---@param step myco.workflow.step
---@return boolean?
function M.loses_deletes(step)
  local effect <const>, keys <const> = step_effects.of(step), keys_after(step)
  local is_log <const> = not keys or keys._time or not next(keys) and not (effect.kept and not effect.kept._time)
  return removes_operation(effect) and not is_log and not is_operation_saved(step)
end

--- Returns the guard of a step that makes fields for a replica, or nil for other steps.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.key_guard(step)
  local makes_fields <const> = step_inputs.is_custom(step) or next(step_inputs.of(step).derives)
  if not makes_fields or not keys_after(step) then return nil end
  return function(batch, pass) return next(batch:keyed { "_old" }) and report_key_changes(step, batch, pass) end
end

-- Returns the values of the fields that are in the source's key of some record, by field and row.
local function read_source_keys(batch, schemas)
  local names <const>, columns <const> = {}, {}
  for _, name in pairs(batch:column "_table") do names[name] = true end
  for name in pairs(names) do
    for field in pairs(field_origins.source_table(schemas, name).key or {}) do
      columns[field] = columns[field] or batch:column(field)
    end
  end
  return columns
end

--- Returns the guard of a `parse` step that can overwrite the source's key, as the payload of an outbox does, or nil.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.overwrite_guard(step)
  if step.kind ~= "parse" or not step_effects.of(step).is_unknown or not keys_after(step) then return nil end
  local overwrites_key = false
  return function(batch, pass)
    local before <const> = overwrites_key and {} or read_source_keys(batch, pass.schemas)
    return function()
      for field, values in pairs(before) do
        for row, value in pairs(batch:column(field)) do
          overwrites_key = overwrites_key or value and values[row] and value ~= values[row]
        end
      end
      if overwrites_key then replica_edge.report(pass.range, { step = step, overwrites_key = true }) end
    end
  end
end

--- Returns the guard of a transform, or nil if it needs none. A hidden value must not stay readable in `_old`, so
--- `hash` and `mask` have one with any destination.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  local effect <const> = step_effects.of(step)
  local is_relevant <const> = effect.kept or removes_operation(effect) or effect.renamed
    or effect.converted or effect.edits_text
  if not (effect.obscures or is_relevant and keys_after(step)) then return nil end
  local self <const> = {
    step = step, effect = effect, keys = keys_after(step) or {}, needs_operation = needs_operation(step),
    old_step = step_for_old(step, effect),
  }
  local may_append <const> = removes_operation(effect) and replica_paths.receives_changes(step)
    and not is_operation_saved(step)
  return function(batch, pass)
    if may_append then report_appended(step, batch, pass) end
    local checks <const> = prepare(self, batch, pass.engine)
    return checks and next(checks) and function()
      local operations <const>, problems <const> = batch:column "_op", {}
      for row, check in pairs(checks) do problems[row] = check(operations[row]) end
      return problems
    end
  end
end

return M
