-- Orders the runs of a spill file by the time of their next window, so that taking a window does not visit every run.

local M <const> = {}

---@class transforms.aggregate.run_queue
---@field private times integer[] A binary min-heap of the keys of `runs_by_time`.
---@field private runs_by_time table<integer, transforms.aggregate.run[]>
local RunQueue <const> = {}
RunQueue.__index = RunQueue

---@return transforms.aggregate.run_queue
function M.new() return setmetatable({ times = {}, runs_by_time = {} }, RunQueue) end

---@param run transforms.aggregate.run
function RunQueue:add(run)
  local time <const>, times <const> = run.time, self.times
  if self.runs_by_time[time] then return table.insert(self.runs_by_time[time], run) end
  self.runs_by_time[time] = { run }
  local i = #times + 1
  while i > 1 and times[i // 2] > time do times[i], i = times[i // 2], i // 2 end
  times[i] = time
end

--- Returns the earliest time and its runs, or nil if the queue is empty.
---@return integer?
---@return transforms.aggregate.run[]
function RunQueue:first() return self.times[1], self.runs_by_time[self.times[1]] end

--- Removes the runs that first() returns.
function RunQueue:remove_first()
  local times <const> = self.times
  self.runs_by_time[times[1]] = nil
  local last <const>, i = table.remove(times), 1
  while times[2 * i] do
    local child <const> = times[2 * i + 1] and times[2 * i + 1] < times[2 * i] and 2 * i + 1 or 2 * i
    if last < times[child] then break end
    times[i], i = times[child], child
  end
  if times[1] then times[i] = last end
end

return M
