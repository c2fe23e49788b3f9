-- Makes a `route` into `_table` work like one row filter for each table. The table that has a row's previous version is
-- unknown, so an update is preceded by its delete in all other tables, and a delete or truncate goes to all of them.

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local field_origins <const> = require "mycorrizal.workflow.engine.field_origins"
local replica_edge <const> = require "mycorrizal.workflow.engine.replica_edge"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local row_selection <const> = require "mycorrizal.workflow.engine.row_selection"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"

local M <const> = {}

local CHOSEN <const> = "\1chosen" -- A temporary field with the table that the step has chosen.

-- Returns whether each value of `_table` in a step's output has a SQL table to itself.
local function has_own_tables(step)
  for _, successor in ipairs(step.next) do
    if replica_paths.passes_records(successor) then
      if step_inputs.of(successor).derives._table or not has_own_tables(successor) then return false end
    elseif successor.role ~= "destination" or not successor.side.options.tables
      or table_mapping.merges(successor.options) or aggregating_step.count_input_paths(successor) > 1 then
      return false
    end
  end
  return true
end

--- Returns whether the guard keeps the tables of a step correct. The rows of several source tables could share a key.
---@param step myco.workflow.step
---@param source_table myco.workflow.source_table? Without it, any table is assumed to qualify.
---@return boolean
function M.applies(step, source_table)
  if source_table and (not source_table.key or source_table.has_siblings) then return false end
  return step.kind == "route" and step.options.into == "_table" and replica_paths.receives_changes(step)
    and replica_paths.deletes_after(step) and has_own_tables(step)
end

-- Returns a batch with one record for each table, which lists all tables with that one last, and the row of each.
local function list_tables(options, engine)
  local names <const>, row_of <const>, records <const> = {}, {}, {}
  for i, route in ipairs { options.otherwise, table.unpack(options.routes) } do
    local name <const> = i == 1 and route or route:match "^[^:]*"
    if not row_of[name] then names[#names + 1], row_of[name] = name, #names + 1 end
  end
  for row, name in ipairs(names) do
    local list <const> = { table.unpack(names) }
    list[row], list[#list] = list[#list], name
    records[row] = { _table = list, [CHOSEN] = name }
  end
  return engine:rows(records), row_of
end

-- Copies each record whose `_table` is a list to those tables. An update becomes a delete in all but the chosen one.
local function copy_to_tables(step, batch, pass, steps)
  steps:run(batch, 1, 1)
  local chosen <const>, tables <const> = batch:column(CHOSEN), batch:column "_table"
  steps:run(batch, 2, 2)
  local fields_of <const> = row_selection.unknown_fields(step, batch, pass.schemas)
  local olds <const> = batch:keyed { "_old" }
  for row, operation in pairs(batch:column "_op") do
    if chosen[row] and chosen[row] ~= tables[row] and pass.updates[operation] then
      row_selection.to_delete(batch, row, fields_of(row), olds[row])
    end
  end
  replica_edge.report(pass.range, { step = step, makes_deletes = true, skips_missing_tables = true })
end

--- Returns the guard of a `route` into `_table`, or nil for other steps. It renumbers the rows.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  if not M.applies(step) then return nil end
  local steps, lists, row_of
  return function(batch, pass)
    local source_table <const> = field_origins.source_table(pass.schemas)
    if not M.applies(step, source_table) then return nil end
    if not steps then
      steps = assert(pass.engine:steps { { "split", field = "_table" }, { "drop", fields = { CHOSEN } } })
      lists, row_of = list_tables(step.options, pass.engine)
    end
    local reads_columns <const> = field_origins.after(step, "_table", source_table) >= field_origins.COLUMN
    return function()
      local operations <const>, olds <const>, rows <const> = batch:column "_op", batch:keyed { "_old" }, {}
      for row, name in pairs(batch:column "_table") do
        local operation <const> = operations[row]
        local may_differ <const> = reads_columns and (pass.updates[operation] or operation == "delete")
        rows[row] = (may_differ or olds[row] or operation == "truncate") and row_of[name] or nil
      end
      if not next(rows) then return end
      batch:take(lists, rows)
      copy_to_tables(step, batch, pass, steps)
    end
  end
end

return M
