-- Notes in a SQL destination which source tables are not being delivered, and why. `verify` and `finish` read these
-- notes, because they cannot read the workflow's state. A note is a row of mycorrizal_positions without a position:
--
--     part "\tproblem public.orders"     source { "cause": "…", "is_paused": true }

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local json <const> = require "mycorrizal.json"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

local NOTE_PREFIX <const> = "\tproblem "
M.NOTE_PREFIX = NOTE_PREFIX

---@class myco.table_problem
---@field cause string
---@field is_paused boolean? Otherwise the workflow retries the table's records, and no table continues meanwhile.

local function read_notes(session, where)
  local rows <const>, message, code = session:query(
    ("select part, source from mycorrizal_positions where %s and part like '%s%%'"):format(where, NOTE_PREFIX))
  if not rows then return nil, message, code end
  local problems <const> = {}
  for _, row in ipairs(rows) do
    problems[row[1]:sub(#NOTE_PREFIX + 1)] = row[2] and json.decode(row[2]) or false -- --from empties the notes.
  end
  return problems
end

local function replace_notes(handle, problems)
  local session <const>, positions <const> = handle.session, handle.driver.positions
  local old <const>, message, code = read_notes(session, handle.owner.where)
  if not old then return nil, message, code end
  for name, problem in pairs(problems) do
    if not deep_equal(problem, old[name]) then
      local ok <const>, err, err_code =
        session:query(positions.note_sql(session, handle.owner, NOTE_PREFIX .. name, json.encode(problem)))
      if not ok then return nil, err, err_code end
    end
  end
  local solved <const> = {}
  for name in pairs(old) do solved[#solved + 1] = not problems[name] and NOTE_PREFIX .. name or nil end
  if not solved[1] then return true end
  return positions.forget(session, handle.owner, solved)
end

--- Updates the notes after a batch has been written, or has failed because of `at.failed_table`.
---@param handle myco.sql_writer.handle
---@param at { paused_tables: table<string, myco.workflow.paused_table>?, failed_table: string? }
---@param failure string? The error message.
---@return any ok
---@return string? message
---@return string? code
function M.update(handle, at, failure)
  if not failure and at.paused_tables == handle.noted_pauses or not at.paused_tables then return true end
  local problems <const> = {}
  if failure then problems[at.failed_table] = { cause = table_errors.format_cause(failure) } end
  for name, pause in pairs(at.paused_tables) do
    problems[name] = { cause = ("%s: %s"):format(pause.step, pause.cause), is_paused = true }
  end
  local ok <const>, message, code = replace_notes(handle, problems)
  handle.noted_pauses = ok and not failure and at.paused_tables or nil
  return ok, message, code
end

return M
