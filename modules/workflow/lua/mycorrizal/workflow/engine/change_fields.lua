-- Keeps change records (CDC) correct through built-in transforms. A step that renames or converts a field does the same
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

---@class myco.workflow.change_fields
---@field private step myco.workflow.step
---@field private effect myco.workflow.step_effect
---@field private keys table<string, true> The key fields of the destinations, by their names after the step.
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
local function check_removal(effect, operation, old, unchanged)
  local kept <const> = effect.kept
  local loses_operation <const> = kept and not kept._op or effect.removed and effect.removed._op
  if loses_operation and (old or operation == "delete" or operation == "truncate") then
    return REMOVED:format("_op", operation)
  end
  if kept and old and not kept._old then return REMOVED:format("_old", operation) end
  for field in pairs(unchanged and kept and not kept._unchanged and kept or {}) do
    if unchanged:find(json.encode(field), 1, true) then return REMOVED:format("_unchanged", operation) end
  end
  return nil
end

local function find_lost_change(self, batch, olds)
  local unchanged <const>, first_row, first_reason = batch:column "_unchanged", math.maxinteger, nil
  for row, operation in pairs(batch:column "_op") do
    local reason <const> = operation and row < first_row
      and check_removal(self.effect, operation, olds[row], unchanged[row])
    if reason then first_row, first_reason = row, reason end
  end
  return first_reason and first_row, first_reason
end

-- Finds an update that changes a field from which the step derives a key.
local function find_derived_key_change(self, batch)
  for key in pairs(self.keys) do
    local formula <const> = not self.effect.assigned["_old." .. key] and self.step.options.fields[key] or ""
    for field in formula:gmatch "[%w_\128-\255]+" do
      local values <const> = batch:column(field)
      for row, old_value in pairs(batch:column("_old." .. field)) do
        if old_value and old_value ~= values[row] then return row, DERIVED:format(field, key, key) end
      end
    end
  end
  return nil
end

--- Prepares a batch that is about to enter the step.
---@param batch myco.record.batch
---@param at { part: string, place: string? }
---@return true?
---@return string? message
---@return string? code
function ChangeFields:prepare(batch, at)
  if not next(batch:keyed { "_op" }) then return true end
  local olds <const>, row, reason = batch:keyed { "_old" }, nil, nil
  if self.effect.kept or self.effect.removed then
    row, reason = find_lost_change(self, batch, olds)
  elseif next(olds) and self.old_steps then
    self.old_steps:run(batch)
  elseif next(olds) and self.effect.assigned then
    row, reason = find_derived_key_change(self, batch)
  end
  if not row then return true end
  return nil, ("%s: %s: %s"):format(self.step.name, positions.locate(batch, at, row), reason), "EINVAL"
end

--- Returns whether batches must be prepared before a transform. A hidden value must not stay readable in `_old`, so
--- that applies to `hash` and `mask` with any destination.
---@param step myco.workflow.step
---@return boolean
function M.is_needed(step)
  local effect <const> = step_effects.of(step) or {}
  local is_relevant <const> = effect.kept or effect.removed and effect.removed._op or effect.renamed
    or effect.converted or effect.edits_text or step.kind == "format" or step.kind == "compute"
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
  return setmetatable({ step = step, effect = effect, keys = keys, old_steps = old_steps }, ChangeFields)
end

return M
