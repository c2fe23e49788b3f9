-- Names the steps after which a replica can differ from the same query on its change source (CDC).

local custom_steps <const> = require "mycorrizal.workflow.engine.custom_steps"
local change_fields <const> = require "mycorrizal.workflow.engine.change_fields"
local definition_load <const> = require "mycorrizal.workflow.definition.load"
local field_origins <const> = require "mycorrizal.workflow.engine.field_origins"
local plan <const> = require "mycorrizal.workflow.definition.plan"
local record <const> = require "mycorrizal.record"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local sql_columns <const> = require "mycorrizal.workflow.engine.sql_columns"
local routed_tables <const> = require "mycorrizal.workflow.engine.routed_tables"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

local HAZARDS <const> = {
  deduplicate = "the step can drop updates and deletes as duplicates, so the destination keeps outdated rows. Remove "
    .. "the step: a destination with a key stores each row once",
  sample = "the step samples each change separately, so the destination misses updates and deletes. Set `by` to "
    .. "the key",
  split = "an update or delete does not remove the records that the step made from the row's earlier list. Replicate "
    .. "the list as one value, and split it in the destination",
}
local FAILS_DELETES <const> = "the step fails on a delete, which has no values except its key. Test for _op == "
  .. '"delete" first'
local REMOVES_OPERATION <const> = "the step removes the field _op, so the workflow can stop at an update or delete. "
  .. "Retain the fields _op, _table, _old and _unchanged, or set changes = false on the destination"

local function find_hazard(step, source_table)
  if not replica_paths.deletes_after(step) or routed_tables.applies(step, source_table) then return nil end
  local table_origin <const> = step_inputs.of(step).derives._table and field_origins.after(step, "_table", source_table)
  if table_origin and table_origin >= field_origins.COLUMN then return custom_steps.CHOOSES_TABLE end
  return not step_inputs.of(step).selects and HAZARDS[step.kind] or nil
end

--- Returns the guard that logs a step's hazard at the first update or delete, or nil if the step has none.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  if not find_hazard(step, field_origins.source_table()) then return nil end
  return function(batch, pass)
    for row, operation in pairs(pass.operations) do
      if operation == "update" or operation == "delete" then
        local hazard <const> = find_hazard(step, field_origins.source_table(pass.schemas, batch:column("_table")[row]))
        return hazard and pass.warn(hazard)
      end
    end
  end
end

-- Calls a Lua step with a delete, unless it distinguishes deletes or tables. Without a known key, the function may fail
-- only because the key is missing.
local function try_delete(step)
  if step_inputs.mentions(step, "delete") or step_inputs.mentions(step, "_table") then return nil end
  local engine <const>, keys <const> = record.engine(), replica_paths.keys_after(step) or {}
  local delete <const> = { _op = "delete" } ---@type table<string, string|integer>
  for key in pairs(keys) do delete[key] = 1 end
  local batch <const> = engine:rows { delete }
  assert(engine:steps { plan.to_engine_step(step) }):run(batch)
  local failure <const> = batch:failures()[1]
  if failure then return next(keys) and failure.reason:find "%f[%a]nil%f[%A]" and FAILS_DELETES or nil end
  return batch:count() == 0 and custom_steps.DROPPED.delete or nil
end

local function reads_several_tables(source)
  local tables <const> = source.options.tables
  return not source.side.tells_changes or type(tables) ~= "table" or #tables ~= 1 or tostring(tables[1]):find "%*"
end

local function find_warning(step)
  if not replica_paths.passes_records(step) or not replica_paths.receives_changes(step) then return nil end
  if change_fields.loses_deletes(step) then return REMOVES_OPERATION end
  if (step.fn or step.kind == "apply") and replica_paths.deletes_after(step) then return try_delete(step) end
  if routed_tables.applies(step) and not replica_paths.find_source(step, reads_several_tables) then return nil end
  return find_hazard(step, field_origins.source_table())
end

--- Returns the warnings about a workflow's steps.
---@param workflow myco.workflow.plan
---@return myco.workflow.problem[]
function M.list(workflow)
  local warnings <const>, definition <const> = {}, workflow.definition
  for _, step in ipairs(workflow.steps) do
    local message <const> = find_warning(step) or sql_columns.warning(step)
    local path <const> = definition.content.steps and { "steps", step.index } or { step.index }
    warnings[#warnings + 1] = message and {
      where = definition_load.format_location(definition, table.unpack(path)),
      message = ("%s: %s"):format(step.name, message),
    } or nil
  end
  return warnings
end

return M
