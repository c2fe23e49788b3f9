-- Checks that `aggregate` waits for all inputs of a source that cover the same period.

local helper <const> = require "spec.support.helper"

local M <const> = {}

local MINUTES <const> = 600

--- Returns the JSON lines of one input. They span several batches.
---@return string
function M.lines()
  local lines <const> = {}
  for i = 1, MINUTES do lines[i] = ('{"at":%d,"text":"%s"}\n'):format(1767225600 + i * 60, ("x"):rep(300)) end
  return table.concat(lines)
end

--- Runs a backfill, and asserts that each window has one record of each input.
---@param source string The source, as it is written in a workflow.
---@param input_count integer
function M.check(source, input_count)
  local folder <const> = helper.new_folder()
  local path <const> = helper.write(folder .. "/backfill.lua", ([[return { %s,
    { "aggregate", every = "1m", time = "at", groups = 50, fields = { n = "count()" } },
    { "stdout" } }]]):format(source))
  local result <const> = helper.run { "workflow", "run", path, "--once" }
  helper.remove(folder)
  assert(result.status == 0, result.err)
  assert(select(2, result.out:gsub(('"n":%d}'):format(input_count), "")) == MINUTES, result.err)
end

return M
