-- Runs a transform that needs an external resource, such as a lookup table, a database or another program. It receives
-- whole batches outside the record engine, and may wait. Its declaration has these functions:
--
--     open(options, context)   returns a handle, as a connector's open() does
--     pass(handle, batch)      returns true; after nil, message, code, the same batch is retried
--     new_rows(handle)         optional: if the last pass() renumbered the rows, the new number of each
--     split_lines(handle)      optional: the source's text of each record that the last pass() turned into several
--     finish(handle)           optional last check before close(); nil, message, code fails the run
--     close(handle)

local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

---@class myco.workflow.external_step
---@field private run table
---@field private step myco.workflow.step
---@field private handle any
---@field private totals { received: integer, sent: integer, failed: integer, took_ms: number }
local ExternalStep <const> = {}
ExternalStep.__index = ExternalStep

---@param step myco.workflow.step
---@return boolean
function M.is_external(step) return step.transform ~= nil and step.transform.open ~= nil end

--- Returns true if the record engine can run a step by itself.
---@param step myco.workflow.step
---@return boolean
function M.is_native(step) return not step.transform or not step.transform.open and not step.transform.gathers end

--- Creates the step for a run. The transform is opened when the first records arrive.
---@param run table
---@param step myco.workflow.step
---@return myco.workflow.external_step
function M.new(run, step)
  return setmetatable({ run = run, step = step, totals = { received = 0, sent = 0, failed = 0, took_ms = 0 } },
    ExternalStep)
end

local function ensure_open(self)
  if self.handle then return true end
  local step <const>, run <const> = self.step, self.run
  local handle, message, code =
    run.retrier:retry(step.name, step.transform.open, step.options, run:context(step, {}))
  if not handle then return nil, message, code end
  self.handle = handle
  return true
end

--- Applies the transform to a batch, with retries, and updates the counters.
---@param batch myco.record.batch
---@return true?
---@return string? message
---@return string? code
function ExternalStep:transform_batch(batch)
  local totals, started_ms, count, failed_before = self.totals, loop.now_ms(), batch:count(), #batch:failures()
  if count == 0 then return true end
  local ok, message, code = ensure_open(self)
  if ok then
    ok, message, code = self.run.retrier:retry(self.step.name, self.step.transform.pass, self.handle, batch)
  end
  totals.took_ms = totals.took_ms + loop.now_ms() - started_ms
  if not ok then return nil, ("%s: %s"):format(self.step.name, message), code end
  totals.received, totals.sent = totals.received + count, totals.sent + batch:count()
  totals.failed = totals.failed + #batch:failures() - failed_before
  return true
end

--- Returns the new number of each row of the last batch, or nil if the transform does not renumber rows.
---@return table<integer, integer>?
function ExternalStep:new_rows()
  return self.handle and self.step.transform.new_rows and self.step.transform.new_rows(self.handle)
end

--- Adds the source's text of the records that the last batch has turned into several to a set, and returns the set.
---@param lines table<string, true>?
---@return table<string, true>?
function ExternalStep:add_split_lines(lines)
  local split_lines <const> = self.handle and self.step.transform.split_lines
  for _, line in ipairs(split_lines and split_lines(self.handle) or {}) do
    lines = lines or {}
    lines[line] = true
  end
  return lines
end

--- Returns the counters in the same format as the record engine's steps:counts().
function ExternalStep:counts() return { self.totals } end

--- Calls the finish() check of each of the run's external transforms, after the last batch. Returns the first failure.
---@param run table
---@return true?
---@return string? message
---@return string? code
function M.run_final_checks(run)
  for step, compiled in pairs(run.compiled) do
    local handle <const> = compiled.external and compiled.external.handle
    if handle and step.transform.finish then
      local ok, message, code = step.transform.finish(handle)
      if not ok then return nil, ("%s: %s"):format(step.name, message), code end
    end
  end
  return true
end

function ExternalStep:close()
  if self.handle and self.step.transform.close then self.step.transform.close(self.handle) end
end

return M
