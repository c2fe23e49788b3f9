-- The record of results: the latest result of each group, under the hash of its inputs. It has no path and no name of
-- a machine, so it can be committed or copied. TEST_RECORD names another file than spec/results.txt.

local groups <const> = require "scripts.suite.groups"
local inputs <const> = require "scripts.suite.inputs"

local M <const> = {}

local PATH <const> = inputs.RECORD
local HEADER <const> = "# `scripts/test --all` writes this file: group, hash of its inputs, result, and minutes.\n"

---@alias suite.verdict "passed"|"failed"|"incomplete"

---@class suite.recorded
---@field hash string
---@field verdict suite.verdict A group is incomplete if it skipped a test that CI would not let it skip.
---@field minutes string The measured duration, or "-" if the group ran as a part of another.

--- Returns the results by the name of their group. A line that is not a result, as after a merge, is ignored.
---@return table<string, suite.recorded>
local function read()
  local file <close>, results <const> = io.open(PATH), {}
  for line in (file and file:read "a" or ""):gmatch "[^\n]+" do
    local name <const>, hash <const>, verdict <const>, minutes <const> = line:match "^([%w-]+) +(%x+) +(%a+) +(%S+)$"
    if name then results[name] = { hash = hash, verdict = verdict, minutes = minutes } end
  end
  return results
end

-- Replaces the file in one step, so that an interruption loses no earlier result.
local function write(list, results)
  local temporary <const> = PATH .. ".new"
  local file <const> = assert(io.open(temporary, "w"))
  assert(file:write(HEADER))
  for _, group in ipairs(list) do
    local result <const> = results[group.name]
    if result then
      assert(file:write(("%-20s %s %-10s %5s\n"):format(group.name, result.hash, result.verdict, result.minutes)))
    end
  end
  assert(file:close())
  assert(os.rename(temporary, PATH))
end

--- Returns why the group needs to run, or nil if it has passed with these files. CI trusts no result.
---@param list suite.group[]
---@param group suite.group
---@param files suite.file[]
---@return string?
function M.why_missing(list, group, files)
  if os.getenv "CI" == "true" then return "CI does not use the record" end
  local result <const> = read()[group.name]
  if not result then return "it has no result" end
  if result.hash ~= inputs.hash(list, group, files) then return "its inputs have changed" end
  if result.verdict == "passed" then return nil end
  return result.verdict == "failed" and "it failed" or "it skipped tests"
end

--- Records the result of a run, unless the group's inputs changed during it.
---@param list suite.group[]
---@param group suite.group
---@param files { before: suite.file[], after: suite.file[] }
---@param verdict suite.verdict
---@param minutes number?
---@return boolean is_recorded
function M.add(list, group, files, verdict, minutes)
  local hash <const> = inputs.hash(list, group, files.before)
  if hash ~= inputs.hash(list, group, files.after) then return false end
  local results <const> = read()
  results[group.name] = { hash = hash, verdict = verdict, minutes = minutes and ("%.1f"):format(minutes) or "-" }
  write(list, results)
  for name in (verdict == "passed" and group.includes or ""):gmatch "%S+" do
    M.add(list, groups.find(list, name), files, verdict)
  end
  return true
end

return M
