-- Traces the fields that a destination receives back to the source, along one path of steps.

local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

--- Why a record can lack a field although its source sends whole rows. "empty": a step has no value for it.
--- "unsure": the step may also mean to leave the stored value unchanged.
---@alias myco.workflow.omission "empty"|"unsure"

---@class myco.workflow.lineage
---@field name string? The source's field, if steps have at most renamed or converted it.
---@field inputs table<string, true> The source's fields that it is made from, as far as the steps' options tell.
---@field outputs table<myco.workflow.step, table<string, true>> The same for the output of each step.
---@field is_removed boolean? No record has the field.
---@field is_assigned boolean? A built-in step sets the field.
---@field omission myco.workflow.omission?

local function is_removed(effect, name)
  if effect.kept and not effect.kept[name] then return true end
  return (effect.removed or effect.consumed or effect.renamed or {})[name] ~= nil
end

-- Returns the field that a step renames to `name`.
local function renamed_to(effect, name)
  for old_name, new_name in pairs(effect.renamed or {}) do
    if new_name == name then return old_name end
  end
end

-- Returns how a step can omit a field. A function that refers to `_unchanged` is trusted to omit it on purpose (false).
local function find_omission(step, name)
  if not step_inputs.is_custom(step) then
    local may_omit <const> = step_inputs.of(step).derives[name] or step_effects.of(step).is_unknown
      or step.kind == "clean" and step.options.empty == "drop"
    return may_omit and "empty" or nil
  end
  local is_visible <const> = step_inputs.mentions(step, name) or step_inputs.mentions(step, "pairs")
  if (step.fn or step.kind == "apply") and not is_visible then return nil end
  return not step_inputs.mentions(step, "_unchanged") and "unsure"
end

local function inputs_of(step, fields)
  local effect <const>, derives <const>, inputs <const> = step_effects.of(step), step_inputs.of(step).derives, {}
  for field in pairs(fields) do
    for input in pairs(derives[field] or { [renamed_to(effect, field) or field] = true }) do inputs[input] = true end
  end
  return inputs
end

--- Traces a field.
---@param path myco.workflow.step[] A source, and the transforms between it and the destination.
---@param field string
---@return myco.workflow.lineage
function M.trace(path, field)
  local lineage <const> = { name = field, inputs = { [field] = true }, outputs = {} } ---@type any
  local has_function = false -- It can also compute the names of its fields.
  for i = #path, 2, -1 do
    local step <const>, name <const> = path[i], lineage.name
    local effect <const> = step_effects.of(step)
    lineage.outputs[step], lineage.inputs = lineage.inputs, inputs_of(step, lineage.inputs)
    if name and is_removed(effect, name) and not renamed_to(effect, name) then
      lineage.name, lineage.is_removed = nil, lineage.omission == nil
    elseif name then
      local omission <const> = find_omission(step, name)
      if omission ~= nil and (lineage.omission == nil or lineage.omission == "empty") then
        lineage.omission = omission
      end
      has_function = has_function or step.fn ~= nil
      lineage.is_assigned = step_inputs.of(step).derives[name] ~= nil
      lineage.name = not lineage.is_assigned and (renamed_to(effect, name) or name) or nil
    end
  end
  if lineage.omission == nil and has_function then lineage.omission = "unsure" end
  return lineage
end

return M
