-- Gives the destinations of a workflow the structure of their source, after they have caught up.

local catch_up <const> = require "mycorrizal.workflow.finish.catch_up"
local connector_context <const> = require "mycorrizal.workflow.engine.connector_context"
local databases <const> = require "mycorrizal.workflow.verify.databases"
local failure <const> = require "mycorrizal.workflow.verify.failure"
local finish_plan <const> = require "mycorrizal.workflow.finish.plan"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local notes <const> = require "mycorrizal.workflow.finish.notes"
local verify_run <const> = require "mycorrizal.workflow.verify.run"

local M <const> = {}

local DDL_TIMEOUT_S <const> = 7 * 86400 -- Building an index can take much longer than any statement of the workflow.

---@class myco.finish.options
---@field is_dry_run boolean
---@field combines_notes boolean
---@field has_run boolean The workflow was stopped, and has just been run to the end of its input.
---@field has_requests fun(): boolean Returns whether resync requests are waiting for the workflow.
---@field timeout_ms number
---@field report fun(event: table) The field `event` is "waiting", "statement", "failed" or "note".

-- A statement that locks two tables can deadlock with a batch of the running workflow. It then runs between batches.
local function run_statement(dialect, session, statement)
  local rows, message, code = session:query(statement.sql)
  if code == "ECONFLICT" and dialect.HOLD_BATCHES_SQL then
    session:query "rollback"
    rows, message = session:query(dialect.HOLD_BATCHES_SQL .. statement.sql)
  end
  if rows and statement.violation and rows[1] then return statement.violation end
  if rows then return nil end
  if session.closed then failure.check(nil, ("cannot %s: %s"):format(statement.action, message)) end
  session:query "rollback" -- It fails if the statement left no transaction open.
  return message
end

-- A failed statement does not stop the others, so that one run shows everything that needs attention.
local function apply(plan, session, options)
  if not options.is_dry_run then failure.check(session:query(plan.dialect.SESSION_SQL)) end
  for _, statement in ipairs(plan.statements) do
    local event <const> = { table = statement.table, action = statement.action, sql = statement.sql }
    if not statement.violation then options.report(merge_tables(event, { event = "statement" })) end
    local message <const> = not options.is_dry_run and run_statement(plan.dialect, session, statement)
    if message and statement.fallback then
      table.insert(plan.notes, { table = statement.table, kind = "type", message = statement.fallback })
    elseif message then
      options.report(merge_tables(event, { event = "failed", message = message .. (statement.remedy or "") }))
    end
  end
  for _, note in ipairs(notes.arrange(plan.notes, options.combines_notes)) do
    options.report(merge_tables(note, { event = "note" }))
  end
end

local function finish_destination(workflow, source_step, step, options)
  local reason <const> = verify_run.reason_not_comparable(source_step, step)
  if reason then failure.check(nil, reason) end
  if not options.is_dry_run then
    local source <close> = failure.check(databases.open_source(workflow, source_step))
    local destination <close> = failure.check(databases.open_destination(workflow, step))
    catch_up.wait(source, destination, options)
  end
  -- The tables are listed again, because they may have changed during the wait.
  local source <close> = failure.check(databases.open_source(workflow, source_step))
  local destination <close> =
    failure.check(databases.open_destination(workflow, step, not options.is_dry_run and DDL_TIMEOUT_S or nil))
  apply(finish_plan.build(source, destination), destination.session, options)
  return true
end

--- Returns the pairs of a change source and a database that receives its changes.
---@param workflow myco.workflow.plan
---@return { source: myco.workflow.step, destination: myco.workflow.step }[]
function M.list_syncs(workflow)
  local syncs <const> = {}
  for _, source in ipairs(workflow.steps) do
    local has_tables <const> = source.role == "source" and source.side.inspect
    for _, step in ipairs(has_tables and connector_context.reachable_endpoints(source) or {}) do
      if databases.is_database(step) and step.options.changes then
        syncs[#syncs + 1] = { source = source, destination = step }
      end
    end
  end
  return syncs
end

---@param workflow myco.workflow.plan
---@param options myco.finish.options
---@return true?
---@return string? message
function M.run(workflow, options)
  for _, sync in ipairs(M.list_syncs(workflow)) do
    local name <const> = sync.destination.name
    local ok <const>, message = failure.catch(finish_destination, workflow, sync.source, sync.destination,
      merge_tables(options, {
        report = function(event) options.report(merge_tables(event, { destination = name })) end,
      }))
    if not ok then return nil, ("destination %s: %s"):format(name, message) end
  end
  return true
end

return M
