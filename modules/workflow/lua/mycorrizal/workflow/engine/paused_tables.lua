-- The paused tables of a change source (the option `table_errors`). They are stored with the source's state:
--
--     paused = { ["public.orders"] = { step = "postgres", cause = "…", since_ms = … } }
--
-- To pause a table, the run closes its steps, stores the pause and opens them again. The source then skips the table,
-- so nothing accumulates for it. The pause ends with a new copy, or when the options no longer select the table.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

local function with_remedy(cause)
  if cause:find "and then copy the table again" then return cause end
  return cause .. ". Fix the cause, and then copy the table again with `resync`"
end

local OPTION_HINT <const> = '. To let the other tables continue, set table_errors = "pause" in the source'

---@class myco.workflow.paused_table
---@field table string? Only in the result of M.list().
---@field step string The step that failed.
---@field cause string
---@field since_ms integer

---@class myco.workflow.pauses
---@field is_enabled boolean Errors pause tables. Earlier pauses last even if this is false.
---@field tables table<string, myco.workflow.paused_table> The table is replaced when its content changes.
---@field is_new table<string, true> The tables that this run has paused.
---@field private run myco.workflow.run
---@field private source string
---@field private record table The source's record in the state store.
---@field private skipped table<string, boolean> The tables that the open source must skip; true once it has asked.
---@field private source_states table? The last copy states of the source.
---@field private merged_states table? The same with the paused tables.
local Pauses <const> = {}
Pauses.__index = Pauses

---@param run myco.workflow.run
---@param step myco.workflow.step
---@param record table
---@return myco.workflow.pauses
function M.new(run, step, record)
  return setmetatable({
    run = run, source = step.name, record = record, tables = record.paused or {}, is_new = {}, skipped = {},
    is_enabled = step.options.table_errors == "pause",
  }, Pauses)
end

--- Call it before opening the source.
---@param resyncs string[] The tables that the source will copy again.
function Pauses:begin_opening(resyncs)
  self.skipped = {}
  for name in pairs(self.tables) do
    if self.is_new[name] or self.run.options.from ~= "start" then self.skipped[name] = false end
  end
  for _, name in ipairs(resyncs) do self.skipped[name] = nil end
end

---@param name string
---@return boolean
function Pauses:contains(name)
  if self.skipped[name] == nil then return false end
  self.skipped[name] = true
  return true
end

--- Stores the pauses if they have changed. The source must not be storing its state at the same time.
---@return any ok
---@return string? message
---@return string? code
function Pauses:store()
  if deep_equal(self.tables, self.record.paused or {}) then return true end
  self.record.paused = next(self.tables) and self.tables
  return self.run.store:put(self.record)
end

--- Ends the pauses of the tables that the opened source will copy again, or does not select.
---@return any ok
---@return string? message
---@return string? code
function Pauses:end_opening()
  local remaining <const> = {}
  for name, pause in pairs(self.tables) do
    if self.skipped[name] then remaining[name] = pause else self.skipped[name] = nil end
    self.run.options.log(remaining[name] and "warn" or "info", ("%s: %s"):format(self.source, remaining[name]
      and ("%s is paused: %s"):format(name, with_remedy(pause.cause))
      or name .. " is no longer paused"))
  end
  self.tables = remaining
  return self:store()
end

--- Handles a lasting error of one table, and returns the error that the caller must pass on.
---@param step string
---@param name string
---@param message string
---@param code string
---@return nil
---@return string message
---@return string code
function Pauses:report(step, name, message, code)
  if not self.is_enabled and not message:find(OPTION_HINT, 1, true) then message = message .. OPTION_HINT end
  if not self.is_enabled then return nil, message, code end
  if self.skipped[name] ~= nil or not self.run:request_reopening() then return nil, message, code end
  local cause <const> = table_errors.format_cause(message)
  self.tables = merge_tables(self.tables, { [name] = { step = step, cause = cause, since_ms = loop.wall_ms() // 1 } })
  self.is_new[name] = true
  return nil, message, "ECANCELED"
end

--- Adds the paused tables to the source's copy states, as unfinished: foreign keys to them do not hold.
---@param states table<string, myco.copy_state>?
---@return table<string, myco.copy_state>?
function Pauses:add_to_copy_states(states)
  if not states or not next(self.skipped) then return states end
  if states ~= self.source_states then
    self.source_states, self.merged_states = states, merge_tables(states)
    for name in pairs(self.skipped) do self.merged_states[name] = "begun" end
  end
  return self.merged_states
end

--- Returns the paused tables of all sources in the order of their names, or nil if there are none.
---@param run myco.workflow.run
---@return myco.workflow.paused_table[]?
function M.list(run)
  local list <const> = {}
  for _, pauses in pairs(run.pauses) do
    for name, pause in pairs(pauses.tables) do list[#list + 1] = merge_tables(pause, { table = name }) end
  end
  table.sort(list, function(a, b) return a.table < b.table end)
  return list[1] and list
end

--- Returns a message such as "public.orders is paused (and 2 more tables): postgres: …".
---@param list myco.workflow.paused_table[]
---@return string
function M.summarize(list)
  local others <const> = list[2] and (" (and %d more table%s)"):format(#list - 1, list[3] and "s" or "") or ""
  return ("%s is paused%s: %s: %s"):format(list[1].table, others, list[1].step, with_remedy(list[1].cause))
end

return M
