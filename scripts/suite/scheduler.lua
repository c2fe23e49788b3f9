-- Runs jobs as concurrent processes, in two lanes.
--
-- Most tests spend their time waiting for real processes, and must be scheduled promptly. They share the foreground
-- lane. Compilers, linters and simulations only need CPU time, so they run in the background lane with the scheduling
-- policy SCHED_IDLE, and use whatever the foreground leaves.

local uv <const> = require "luv"

local M <const> = {}

---@class suite.job
---@field name string
---@field section string
---@field command string A shell command.
---@field needs suite.job[]? The jobs that must succeed first.
---@field background boolean?
---@field format suite.format? How the output reports results (default: the exit status is the only result).
---@field pattern string? For the format "report".
---@field timeout integer In seconds. The timeout only detects hangs.
---@field group suite.group? A build has none.
---@field log string? The file that receives the output.
---@field status integer? The exit status, once the job has finished.
---@field seconds number?
---@field cpu_seconds number? Excludes servers that detach from their parent.

--- The status of a job that did not run because one of its needs failed.
M.NOT_RUN = -1

---@param job suite.job
---@param on_exit fun()
---@return uv.uv_process_t
local function start(job, on_exit)
  local log <const> = assert(uv.fs_open(job.log, "w", tonumber("644", 8)))
  local args <const> = { "-k", "10", tostring(job.timeout) }
  if job.background then table.move({ "chrt", "--idle", "0" }, 1, 3, #args + 1, args) end
  local script <const> = ("(%s); status=$?; times >%q; exit $status"):format(job.command, job.log .. ".cpu")
  table.move({ "bash", "-o", "pipefail", "-c", script }, 1, 5, #args + 1, args)
  local started <const> = uv.hrtime()
  local process
  -- timeout(1) creates a process group, and forwards signals to the whole group.
  process = assert(uv.spawn("timeout", { args = args, stdio = { nil, log, log } }, function(code, signal)
    process:close()
    job.status, job.seconds = signal ~= 0 and 128 + signal or code, (uv.hrtime() - started) / 1e9
    local times <close> = io.open(job.log .. ".cpu")
    job.cpu_seconds = 0
    for minutes, seconds in (times and times:read "a" or ""):gmatch "(%d+)m([%d.,]+)s" do
      job.cpu_seconds = job.cpu_seconds + 60 * minutes + seconds:gsub(",", ".")
    end
    os.remove(job.log .. ".cpu")
    on_exit()
  end))
  uv.fs_close(log)
  return process
end

---@param job suite.job
---@return "ready"|"waiting"|"blocked"
local function readiness(job)
  for _, need in ipairs(job.needs or {}) do
    if not need.status then return "waiting" end
    if need.status ~= 0 then return "blocked" end
  end
  return "ready"
end

--- Runs the jobs in the order of the list, as far as their needs allow. A job must come after its needs.
---@param jobs suite.job[]
---@param slots { foreground: integer, background: integer } The number of concurrent jobs in each lane.
---@param on_finish fun(job: suite.job)
---@return boolean finished False if a signal interrupted the run.
function M.run(jobs, slots, on_finish)
  local free <const> = { foreground = slots.foreground, background = slots.background }
  local running <const>, is_interrupted = {}, false

  local function dispatch()
    for _, job in ipairs(jobs) do
      local lane <const> = job.background and "background" or "foreground"
      local state <const> = not (job.status or running[job] or is_interrupted) and readiness(job)
      if state == "blocked" then
        job.status, job.seconds, job.cpu_seconds = M.NOT_RUN, 0, 0
        on_finish(job)
      elseif state == "ready" and free[lane] > 0 then
        free[lane] = free[lane] - 1
        running[job] = start(job, function()
          free[lane], running[job] = free[lane] + 1, nil
          if not is_interrupted then on_finish(job) end
          dispatch()
        end)
      end
    end
  end

  local handlers <const> = {}
  for i, name in ipairs { "sigint", "sigterm", "sighup" } do
    handlers[i] = assert(uv.new_signal())
    handlers[i]:start(name, function()
      is_interrupted = true
      for _, process in pairs(running) do process:kill "sigterm" end
    end)
    handlers[i]:unref()
  end
  dispatch()
  uv.run()
  for _, handler in ipairs(handlers) do handler:close() end
  uv.run()
  return not is_interrupted
end

return M
