-- Compares the results and the cost of two builds of the same type.

local WORKLOADS <const> = require "spec.footprint.workloads"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local STEPS <const>, VALUE_SIZE <const> = 150, 2000
local RUNS_MAX <const> = 20
-- The results of these depend on when retries, delays and schedules become due.
local TIMED_VERBS <const> = "events fetch take_job list read select stream_info"
local PUBLISH_VERBS <const> = "publish stream_publish stream_batch"
local RUNS <const> = {
  { condition = "none", nodes = 1 }, { condition = "none", nodes = 3 }, { condition = "full disk", nodes = 1 },
  { condition = "memory limit", nodes = 1 },
}

-- A listed difference still applies at half the tolerance, so that one near the tolerance cannot fail both ways.
local TOLERANCE <const> = 0.1
-- Smaller differences do not count.
local NEGLIGIBLE <const> = {
  ["peak memory"] = 2 << 20, ["memory at rest"] = 2 << 20, ["disk bytes"] = 16 << 10, ["store bytes"] = 16 << 10,
  instructions = 0,
}

---@class footprint.comparison
---@field old footprint.subject
---@field new footprint.subject
---@field listed footprint.differences
---@field report footprint.report
---@field repetitions integer How often a difference must occur to count.
---@field private used table<table, true> The entries of `listed` that have applied.
local Comparison <const> = {}
Comparison.__index = Comparison

---@param old footprint.subject
---@param new footprint.subject
---@param listed footprint.differences
---@param report footprint.report
---@return footprint.comparison
function M.new(old, new, listed, report)
  local self <const> = { old = old, new = new, listed = listed, report = report, repetitions = 6, used = {} }
  return setmetatable(self, Comparison)
end

function Comparison:both_have(module) return self.old:has_module(module) and self.new:has_module(module) end

function Comparison:run_both(scenario, settings)
  local old <const> = task.spawn(self.old.run, self.old, scenario, settings)
  local new <const> = self.new:run(scenario, settings)
  return old:join(), new
end

-- ── Results ──

local function contains_any(text, words)
  for word in words:gmatch "%S+" do
    if text:find("%f[%w]" .. word .. "%f[^%w_]") then return true end
  end
  return false
end

function Comparison:find_entry(condition, call, before, after)
  for _, entry in ipairs(self.listed.results) do
    if condition == (entry.condition or condition) and contains_any(call:match "%a[%w_]*", entry.verbs)
      and contains_any(before, entry.before) and contains_any(after, entry.after) then
      return entry
    end
  end
end

-- A stream remembers the ID of a message for a limited time.
local function depends_on_time(call)
  local verb <const> = call:match "%a[%w_]*"
  return contains_any(verb, TIMED_VERBS) or contains_any(verb, PUBLISH_VERBS) and call:find " id=" ~= nil
end

-- Returns the first difference that is not listed.
function Comparison:compare_steps(condition, old_steps, new_steps)
  local has_time_changed = false
  for i, step in ipairs(old_steps) do
    local before <const>, after <const> = step.result, new_steps[i].result
    local entry <const> = before ~= after and self:find_entry(condition, step.call, before, after)
    if entry then self.used[entry], has_time_changed = true, has_time_changed or entry.changes_time == true end
    if entry and entry.changes_data then return nil end
    if entry == nil and has_time_changed and depends_on_time(step.call) then return nil end
    if entry == nil then return ("%s\nbefore:%s\nafter: %s"):format(step.call, before, after) end
  end
end

--- Runs the program of a seed on both builds, under each condition. Some results are random even in one build, such
--- as the member of a group that gets a message. So a difference counts if it recurs, or if no two runs agree.
---@param seed integer
---@param runs { condition: string, nodes: integer }[]?
function Comparison:compare_results(seed, runs)
  for _, run in ipairs(runs or RUNS) do
    local settings <const> = {
      seed = seed, steps = STEPS, value_size = VALUE_SIZE, nodes = run.nodes, condition = run.condition,
      modules = self:both_have "redis" and { "redis" } or nil, missing = self.listed.missing,
    }
    local counts <const>, runs_made = {}, 0
    local difference
    repeat
      runs_made = runs_made + 1
      difference = self:compare_steps(run.condition, self:run_both("results_scenario", settings))
      if difference then counts[difference] = (counts[difference] or 0) + 1 end
    until not difference or counts[difference] == self.repetitions or runs_made == RUNS_MAX
    self.report(not difference, ("seed %d, nodes: %d, condition: %s, runs: %d%s"):format(seed, run.nodes, run.condition,
      runs_made, difference and "\n" .. difference or ""))
  end
end

--- Reports each listed result that no program has shown so far.
function Comparison:check_listed_results()
  for _, entry in ipairs(self.listed.results) do
    self.report(self.used[entry] == true, "a listed difference still applies: " .. entry.reason)
  end
end

-- ── Cost ──

-- Starting a node under callgrind takes seconds, so the workloads of one cluster size share a process.
function Comparison:count_instructions(workloads, before, after)
  local by_size <const> = {}
  for _, workload in ipairs(workloads) do
    local nodes <const> = workload.nodes or 1
    if workload.sample then
      by_size[nodes] = by_size[nodes] or { nodes = nodes, workloads = {}, modules = {}, counts_instructions = true }
      local settings <const> = by_size[nodes]
      table.insert(settings.workloads, workload.name)
      if workload.module and workload.module ~= settings.modules[#settings.modules] then
        table.insert(settings.modules, workload.module)
      end
    end
  end
  for _, settings in pairs(by_size) do
    local old <const>, new <const> = self:run_both("cost_scenario", settings)
    for costs, result in pairs { [before] = old, [after] = new } do
      for i, sample in ipairs(result.samples) do
        local cost <const> = costs[sample.workload]
        cost.instructions = math.min(cost.instructions or math.huge, result.counts[i] // math.tointeger(sample.steps))
      end
    end
  end
end

function Comparison:measure_space(workload, before, after)
  local old <const>, new <const> = self:run_both("cost_scenario", {
    workloads = { workload.name }, nodes = workload.nodes or 1, modules = { workload.module }, has_store = true,
  })
  for lowest, costs in pairs { [before] = old, [after] = new } do
    for name, cost in pairs(costs) do lowest[name] = math.min(lowest[name] or cost, cost) end
  end
end

local function change_of(name, before, after, tolerance)
  if math.abs(after - before) <= math.max(before * tolerance, NEGLIGIBLE[name]) then return nil end
  return after < before and "lower" or "higher"
end

-- Returns a line for each measure, and whether all are as listed.
function Comparison:judge(workload, before, after)
  local lines <const>, are_ok = {}, true
  for name in pairs(before) do
    local entry <const> = self.listed.costs[("%s: %s"):format(workload.name, name)]
    local change <const> = change_of(name, before[name], after[name], entry and TOLERANCE / 2 or TOLERANCE)
    local is_ok <const> = change == (entry and entry.change)
    are_ok = are_ok and is_ok
    lines[#lines + 1] = ("%-14s %11d -> %11d %+7.1f %%%s"):format(name, before[name], after[name],
      (after[name] - before[name]) * 100 / math.max(before[name], 1),
      is_ok and (entry and "  " .. entry.reason or "") or entry and "  NO LONGER AS LISTED" or "  NOT LISTED")
  end
  table.sort(lines)
  return lines, are_ok
end

-- Threads make memory vary a little, so the lowest of several measurements counts.
function Comparison:compare_cost(workload, before, after)
  local lines, are_ok
  for _ = 1, (self.repetitions + 1) // 2 do
    self:measure_space(workload, before, after)
    lines, are_ok = self:judge(workload, before, after)
    if are_ok then break end
  end
  self.report(are_ok, ("the cost of %s\n%s"):format(workload.name, table.concat(lines, "\n")))
end

--- Compares all workloads whose name contains `text`.
---@param text string
function Comparison:compare_costs(text)
  local selected <const>, before <const>, after <const>, measures <const> = {}, {}, {}, {}
  for _, workload in ipairs(WORKLOADS) do
    for name in pairs(NEGLIGIBLE) do
      measures[("%s: %s"):format(workload.name, name)] = name ~= "instructions" or workload.sample
    end
    if workload.module and not self:both_have(workload.module) then
      self.report(true, ("%s # SKIP the module %s is not built"):format(workload.name, workload.module))
    elseif workload.name:find(text, 1, true) then
      selected[#selected + 1], before[workload.name], after[workload.name] = workload, {}, {}
    end
  end
  self:count_instructions(selected, before, after)
  for _, workload in ipairs(selected) do self:compare_cost(workload, before[workload.name], after[workload.name]) end
  for name in pairs(self.listed.costs) do
    if not measures[name] then self.report(false, "a listed cost is not measured: " .. name) end
  end
end

return M
