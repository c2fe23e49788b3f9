-- Checks what functions and programs do to the change records (CDC) of a replica.

local replica_edge <const> = require "mycorrizal.workflow.engine.replica_edge"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

local REMOVAL_ADVICE <const> = "which has no values except its key, so deleted rows remain in the destination. Select "
  .. "rows with a `filter` step, or test for _op == \"%s\" first"

--- The warnings about a step that drops a change without naming its operation.
M.DROPPED = {
  delete = "the step drops a delete, " .. REMOVAL_ADVICE:format "delete",
  truncate = "the step drops a truncate, " .. REMOVAL_ADVICE:format("truncate"):gsub(" except its key", ""),
  update = "the step drops an update, so an earlier version of its row can remain in the destination. Select rows with "
    .. "a `filter` step, which deletes the rows that no longer match",
}

--- The warning about a step whose choice of `_table` depends on a row's values.
M.CHOOSES_TABLE = "the step chooses `_table` by a column, so an update or delete does not reach the table that has the "
  .. "row's earlier version. Give each table its own `filter` and destination"

local LOST <const> = "the step's result lacks the field %s, without which the destination cannot apply this %s: retain "
  .. "the fields _op, _table, _old and _unchanged, or set changes = false on the destination"

-- Returns the metadata field that a change needs but has lost, or nil.
local function find_lost_field(operation, had_old, new_operation, has_old)
  if not new_operation and (had_old or operation == "delete" or operation == "truncate") then return "_op" end
  return had_old and new_operation == "update" and not has_old and "_old" or nil
end

-- Warns if the step has sent records of one table to different ones. `chosen` has its earlier choices.
local function check_tables(chosen, before, after, new_rows, warn)
  for row, name in pairs(before) do
    local new_name <const> = after[new_rows and new_rows[row] or row]
    chosen[name] = chosen[name] or new_name
    if new_name and new_name ~= chosen[name] then return warn(M.CHOOSES_TABLE) end
  end
end

--- Returns the guard of a function or program before a replica, or nil for other steps.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  if not step_inputs.is_custom(step) or not replica_paths.deletes_after(step) then return nil end
  local warnings <const>, handles_operation <const> = {}, step_inputs.mentions(step, "_op")
  for operation, text in pairs(M.DROPPED) do
    warnings[operation] = not step_inputs.mentions(step, operation) and text or nil
  end
  local chosen_tables <const> = (not step.fn or step_inputs.mentions(step, "_table")) and {}
  return function(batch, pass)
    local had_old <const>, tables <const> = batch:keyed { "_old" }, chosen_tables and batch:column "_table"
    return function(new_rows)
      if tables then check_tables(chosen_tables, tables, batch:column "_table", new_rows, pass.warn) end
      local operations <const>, has_old <const>, problems <const> = batch:column "_op", batch:keyed { "_old" }, {}
      local has_failed <const>, appended = {}, nil
      for _, failure in ipairs(batch:failures()) do has_failed[failure.row] = true end
      for row, operation in pairs(pass.operations) do
        local new_row <const> = new_rows and new_rows[row] or row
        if operations[new_row] == nil then
          if warnings[operation] and not has_failed[new_row] then pass.warn(warnings[operation]) end
        elseif operation and not handles_operation then
          local field <const> = find_lost_field(operation, had_old[row], operations[new_row], has_old[new_row])
          problems[new_row] = field and LOST:format(field, operation)
          local is_appended <const> = not operations[new_row] and (field or operation == "update")
          if is_appended and not replica_paths.overwrites_rows(step) then
            local reason <const> = LOST:format("_op", operation)
            problems[new_row], appended = nil, appended or {
              step = step, lost_operation = pass.describe(batch, new_row, reason),
              warning = step.name .. ": " .. reason,
            }
          end
        end
      end
      if appended then replica_edge.report(pass.range, appended) end
      return problems
    end
  end
end

return M
