-- Keeps steps from reading a column that an update omits as unchanged (TOAST) as if it were null. A source that can
-- read such a value from its table does so if a step needs it. With other sources, the workflow stops.

local json <const> = require "mycorrizal.json"
local replica_edge <const> = require "mycorrizal.workflow.engine.replica_edge"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local routed_tables <const> = require "mycorrizal.workflow.engine.routed_tables"
local row_selection <const> = require "mycorrizal.workflow.engine.row_selection"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

local OMITTED <const> = "the update omits the unchanged column %s, which the step would read as null: set `replica "
  .. "identity full` on the source table and restart with --from start, or `drop` that field and `_unchanged` before "
  .. "this step"
local GONE <const> = "an update omits the unchanged column %s, and the source no longer has the row, so the step reads "
  .. "null. To retain such values, set `replica identity full` on the source table"

--- Returns whether rows can enter and leave the selection that a step makes for a replica.
---@param step myco.workflow.step
---@return boolean
function M.selects_rows(step)
  local inputs <const> = step_inputs.of(step)
  local selects <const> = inputs.selects and replica_paths.deletes_after(step) or routed_tables.applies(step)
  for field in pairs(selects and inputs.reads or {}) do
    if field ~= "_op" and field ~= "_table" then return true end
  end
  return false
end

local function keeps(effect, field)
  for path in pairs(effect.kept or {}) do
    if path == field or step_inputs.root(path) == field then return true end
  end
  return not effect.kept and not (effect.removed and effect.removed[field])
end

--- Returns whether the steps after `step` need the value of a field in every update. A row that enters a selection
--- needs all values that reach the destination.
---@param step myco.workflow.step
---@param field string
---@param may_enter boolean? An earlier step selects rows.
---@return boolean
function M.is_needed(step, field, may_enter)
  for _, successor in ipairs(step.next) do
    if replica_paths.passes_records(successor) then
      local inputs <const>, effect <const> = step_inputs.of(successor), step_effects.of(successor)
      local new_name <const> = effect.renamed and effect.renamed[field] or field
      if inputs.is_opaque or inputs.reads[step_inputs.root(field)]
        or keeps(effect, field) and M.is_needed(successor, new_name, may_enter or M.selects_rows(successor)) then
        return true
      end
    elseif may_enter or successor.role == "transform" and step_inputs.mentions(successor, field) then
      return true
    end
  end
  return false
end

-- A function that refers to `_unchanged` is trusted to handle the omitted columns.
local function may_read(step, field)
  local inputs <const> = step_inputs.of(step)
  if not step.fn then return inputs.is_opaque or inputs.reads[step_inputs.root(field)] == true end
  return not step_inputs.mentions(step, "_unchanged")
    and (step_inputs.mentions(step, field) or step_inputs.mentions(step, "pairs"))
end

-- Returns for each row an omitted field that the step reads.
local function find_omitted_inputs(step, batch)
  local columns <const>, omitted <const> = {}, {}
  for row, list in pairs(batch:column "_unchanged") do
    local names <const> = list and json.decode(list)
    for _, field in ipairs(type(names) == "table" and names or {}) do
      if columns[field] == nil then columns[field] = may_read(step, tostring(field)) and batch:column(field) end
      if columns[field] and not columns[field][row] then omitted[row] = field end
    end
  end
  return omitted
end

--- Returns the guard of a step that reads fields, or nil for other steps.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  local inputs <const>, has_replica <const> = step_inputs.of(step), replica_paths.keys_after(step) ~= nil
  if not inputs.is_opaque and not next(inputs.reads) then return nil end
  return function(batch, pass)
    local omitted <const> = next(batch:keyed { "_unchanged" }) and find_omitted_inputs(step, batch) or {}
    if not next(omitted) then return nil end
    local is_gone <const> = pass.source and pass.source.side.completes_updates and batch:keyed { "_copying" } or {}
    local fields_of <const> = row_selection.unknown_fields(step, batch, pass.schemas)
    local olds <const>, problems <const> = batch:keyed { "_old" }, {}
    for row, field in pairs(omitted) do
      if not has_replica then
        pass.warn((is_gone[row] and GONE or OMITTED):format(field))
      elseif not is_gone[row] then
        problems[row] = OMITTED:format(field)
      elseif olds[row] then
        row_selection.to_delete(batch, row, fields_of(row), true)
        replica_edge.report(pass.range, { step = step, makes_deletes = true })
      else
        batch:drop(row) -- A later change deletes the row, or has all its values under another key.
      end
    end
    return nil, problems
  end
end

return M
