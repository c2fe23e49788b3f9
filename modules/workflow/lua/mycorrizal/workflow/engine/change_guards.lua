-- Runs the guards that keep change records (CDC) correct around one transform. The aim is that a replica equals the
-- same query on the source. Where a guard cannot achieve that, it stops the workflow or logs a warning.

local change_fields <const> = require "mycorrizal.workflow.engine.change_fields"
local change_warnings <const> = require "mycorrizal.workflow.definition.change_warnings"
local custom_steps <const> = require "mycorrizal.workflow.engine.custom_steps"
local positions <const> = require "mycorrizal.connector.positions"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local routed_tables <const> = require "mycorrizal.workflow.engine.routed_tables"
local row_selection <const> = require "mycorrizal.workflow.engine.row_selection"
local sql_columns <const> = require "mycorrizal.workflow.engine.sql_columns"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"
local unchanged_columns <const> = require "mycorrizal.workflow.engine.unchanged_columns"

local M <const> = {}

--- The passage of a batch through a step.
---@class myco.workflow.change_pass
---@field engine myco.record.engine
---@field source myco.workflow.step?
---@field range table The batch's position.
---@field schemas table<string, myco.table_schema>? The source's descriptions.
---@field operations table<integer, string|false> The `_op` of each record before the step.
---@field updates table<string, true> The operations that may replace an earlier version of a row.
---@field warn fun(message: string) Logs a warning, once.
---@field describe fun(batch: any, row: integer, reason: string): string Returns the message that stops the workflow.

--- The reasons to stop the workflow, by row.
---@alias myco.workflow.change_problems table<integer, string>

--- Is called after the step. If the step has renumbered the rows, it receives the new number of each.
---@alias myco.workflow.change_sequel fun(new_rows: table<integer, integer>?): myco.workflow.change_problems?

--- Is called before the step, with a batch that has change records.
---@alias myco.workflow.change_guard fun(batch: any, pass: myco.workflow.change_pass): myco.workflow.change_sequel?,
---myco.workflow.change_problems?

---@class myco.workflow.change_guards
---@field private run table
---@field private step myco.workflow.step
---@field private guards myco.workflow.change_guard[]
---@field private plain_guards myco.workflow.change_guard[] The guards for a batch without change records.
---@field private warned table<string, true>
local Guards <const> = {}
Guards.__index = Guards

local function list_guards(step)
  local guards <const> = {}
  local has_changes <const> = replica_paths.may_receive_operation(step)
    and (replica_paths.keys_after(step) or replica_paths.receives_changes(step))
  for _, new_guard in ipairs(has_changes and {
    row_selection.keyless_guard, sql_columns.guard, unchanged_columns.guard, change_warnings.guard, row_selection.guard,
    custom_steps.guard, change_fields.key_guard, change_fields.overwrite_guard, routed_tables.guard,
  } or { sql_columns.guard }) do
    guards[#guards + 1] = new_guard(step)
  end
  guards[#guards + 1] = change_fields.guard(step)
  return guards
end

--- Returns whether a transform has guards, so that the record engine cannot run it together with the step before it.
---@param step myco.workflow.step
---@return boolean
function M.is_needed(step) return list_guards(step)[1] ~= nil end

--- Returns whether a transform's guards must see its output before the next step does.
---@param step myco.workflow.step
---@return boolean
function M.needs_output(step)
  return (step_inputs.of(step).selects or step_inputs.is_custom(step)) and M.is_needed(step)
    or routed_tables.applies(step)
end

--- Returns the guards of a transform, or nil if it has none.
---@param run table
---@param step myco.workflow.step
---@return myco.workflow.change_guards?
function M.new(run, step)
  local guards <const> = list_guards(step)
  return guards[1] and setmetatable({
    run = run, step = step, guards = guards, plain_guards = { sql_columns.guard(step) }, warned = {},
  }, Guards)
end

local function describe(self, batch, range, row, reason)
  return ("%s: %s: %s"):format(self.step.name, positions.locate(batch, range, row), reason)
end

local function stop_at_first(self, batch, range, problems)
  local first_row = math.maxinteger
  for row in pairs(problems or {}) do first_row = math.min(first_row, row) end
  if first_row == math.maxinteger then return true end
  return nil, describe(self, batch, range, first_row, problems[first_row]), "EINVAL"
end

local function new_pass(self, range)
  local source <const> = replica_paths.find_source(self.step, function(step) return step.name == range.identity end)
  local function warn(message)
    if not self.warned[message] then self.run:context(self.step, {}).log("warn", message) end
    self.warned[message] = true
  end
  local updates <const> = { update = true, [range.replaces or "update"] = true }
  if not range.from and source and source.side.replaces then updates.insert, updates.copy = true, true end -- A retry.
  return {
    engine = self.run.engine, source = source, range = range, schemas = range.schemas, updates = updates, warn = warn,
    describe = function(batch, ...) return describe(self, batch, range, ...) end,
  }
end

--- Prepares a batch that is about to enter the step. Returns the argument for finish().
---@param batch myco.record.batch
---@param range table The batch's position. See batch_routing.route_batch().
---@return myco.workflow.change_sequel[]?
---@return string? message
---@return string? code
function Guards:prepare(batch, range)
  local sequels <const>, guards <const> = {}, next(batch:keyed { "_op" }) and self.guards or self.plain_guards
  if not guards[1] then return sequels end
  local pass <const> = new_pass(self, range)
  for _, guard in ipairs(guards) do
    pass.operations = guards == self.guards and batch:column "_op" or {}
    local sequel <const>, problems <const> = guard(batch, pass)
    local ok <const>, message, code = stop_at_first(self, batch, range, problems)
    if not ok then return nil, message, code end
    sequels[#sequels + 1] = sequel
  end
  return sequels
end

--- Completes a batch after the step, and fails at the first change that a destination would miss.
---@param batch myco.record.batch
---@param range table
---@param sequels myco.workflow.change_sequel[]
---@param new_rows table<integer, integer>?
---@return true?
---@return string? message
---@return string? code
function Guards:finish(batch, range, sequels, new_rows)
  for _, sequel in ipairs(sequels) do
    local ok <const>, message, code = stop_at_first(self, batch, range, sequel(new_rows))
    if not ok then return nil, message, code end
  end
  return true
end

return M
