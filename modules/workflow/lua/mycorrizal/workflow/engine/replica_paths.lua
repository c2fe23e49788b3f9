-- Tells what lies before and after a step on the paths of change records (CDC). A replica is a destination that applies
-- changes.

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"

local M <const> = {}

-- Returns the key fields of a destination that applies changes. Without any, a SQL destination uses the primary key.
local function destination_keys(step)
  local options <const> = step.options
  local key <const> = options.key or options.id_field or options.name or step.side.options.tables and {}
  return type(key) == "string" and { key } or key
end

--- Returns whether a step passes records on, as opposed to a destination or an aggregation.
---@param step myco.workflow.step
---@return boolean
function M.passes_records(step) return step.role == "transform" and not aggregating_step.is_aggregating(step) end

--- Returns the key fields of the replicas that receive the output of `step`, or nil if there is no replica.
---@param step myco.workflow.step|{ next: myco.workflow.step[] }
---@param keys table<string, true>? The set to add them to.
---@return table<string, true>?
function M.keys_after(step, keys)
  for _, successor in ipairs(step.next) do
    if M.passes_records(successor) then
      keys = M.keys_after(successor, keys)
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

--- Returns whether a step removes the field `_op`.
---@param effect myco.workflow.step_effect
---@return boolean?
function M.removes_operation(effect)
  return effect.kept and not effect.kept._op or effect.removed and effect.removed._op
end

--- Returns whether the replicas after a step store records without `_op` over earlier ones. They append such records if
--- they have no key, or if their key includes the time of the change.
---@param step myco.workflow.step
---@return boolean
function M.overwrites_rows(step)
  local keys <const> = M.keys_after(step) or {}
  return next(keys) ~= nil and not keys._time
end

--- Returns whether a delete in the output of `step` is meant to remove a row from a replica.
---@param step myco.workflow.step
---@return boolean
function M.deletes_after(step)
  for _, successor in ipairs(step.next) do
    if M.passes_records(successor) then
      local next_test <const> = M.removes_operation(step_effects.of(successor)) and M.overwrites_rows or M.deletes_after
      if next_test(successor) then return true end
    elseif successor.role == "destination" and successor.options.changes and destination_keys(successor) then
      return true
    end
  end
  return false
end

--- Returns whether the records that reach a step can still have the field `_op`.
---@param step myco.workflow.step
---@return boolean
function M.may_receive_operation(step)
  for _, earlier in ipairs(step.after) do
    if earlier.role ~= "transform" then return true end
    if not M.removes_operation(step_effects.of(earlier)) and M.may_receive_operation(earlier) then return true end
  end
  return false
end

--- Returns a source whose records reach a step, and which satisfies `test`.
---@param step myco.workflow.step
---@param test fun(source: myco.workflow.step): any
---@return myco.workflow.step?
function M.find_source(step, test)
  if step.role == "source" then return test(step) and step or nil end
  for _, earlier in ipairs(step.after) do
    local source <const> = not aggregating_step.is_aggregating(earlier) and M.find_source(earlier, test)
    if source then return source end
  end
end

--- Returns whether a source is known to deliver changes.
---@param source myco.workflow.step
---@return boolean
function M.delivers_changes(source) return source.side.tells_changes or source.options.as == "debezium" end

--- Returns whether a step receives the records of a source that is known to deliver changes.
---@param step myco.workflow.step
---@return boolean
function M.receives_changes(step)
  return M.may_receive_operation(step) and M.find_source(step, M.delivers_changes) ~= nil
end

--- Returns whether `step` or a later transform satisfies `test`.
---@param step myco.workflow.step
---@param test fun(transform: myco.workflow.step): any
---@return boolean
function M.any_transform_from(step, test)
  if step.role == "transform" and test(step) then return true end
  for _, successor in ipairs(step.next) do
    if M.passes_records(successor) and M.any_transform_from(successor, test) then return true end
  end
  return false
end

return M
