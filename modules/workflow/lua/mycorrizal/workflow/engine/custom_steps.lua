-- Checks what functions and programs do to the change records (CDC) of a replica.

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

local LOST <const> = "the step's result lacks the field %s, without which the destination cannot apply this %s: retain "
  .. "the fields _op, _table, _old and _unchanged, or set changes = false on the destination"

--- Returns whether a step runs the user's own code.
---@param step myco.workflow.step
---@return boolean
function M.is_custom(step) return step.kind == "apply" or step_inputs.of(step).is_opaque end

-- Returns the metadata field that a change needs but has lost, or nil.
local function find_lost_field(operation, had_old, new_operation, has_old)
  if not new_operation and (had_old or operation == "delete" or operation == "truncate") then return "_op" end
  return had_old and new_operation == "update" and not has_old and "_old" or nil
end

--- Returns the guard of a function or program before a replica, or nil for other steps.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  if not M.is_custom(step) or not replica_paths.deletes_after(step) then return nil end
  local warnings <const>, handles_operation <const> = {}, step_inputs.mentions(step, "_op")
  for operation, text in pairs(M.DROPPED) do
    warnings[operation] = not step_inputs.mentions(step, operation) and text or nil
  end
  return function(batch, pass)
    local had_old <const> = batch:keyed { "_old" }
    return function(new_rows)
      local operations <const>, has_old <const>, problems <const> = batch:column "_op", batch:keyed { "_old" }, {}
      local has_failed <const> = {}
      for _, failure in ipairs(batch:failures()) do has_failed[failure.row] = true end
      for row, operation in pairs(pass.operations) do
        local new_row <const> = new_rows and new_rows[row] or row
        if operations[new_row] == nil then
          if warnings[operation] and not has_failed[new_row] then pass.warn(warnings[operation]) end
        elseif operation and not handles_operation then
          local field <const> = find_lost_field(operation, had_old[row], operations[new_row], has_old[new_row])
          problems[new_row] = field and LOST:format(field, operation)
          if field and not operations[new_row] and not replica_paths.overwrites_rows(step) then
            pass.warn(LOST:format(field, operation)) -- The destination appends such records, as in a log.
            problems[new_row] = nil
          end
        end
      end
      return problems
    end
  end
end

return M
