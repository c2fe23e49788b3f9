-- The checks of scripts/bench/million-jobs: million_jobs.lua DIRECTORY

local myco <const> = require "mycorrizal"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local JOB_COUNT <const>, CONCURRENCY <const> = 1000000, 250
local PADDING <const> = ("x"):rep(90) -- With it, a job's data has about 100 bytes.

local test_count, phase_start_ns = 0, uv.hrtime()

---@param is_ok boolean
---@param name string
local function check(is_ok, name)
  test_count = test_count + 1
  print(("%s %d - %s"):format(is_ok and "ok" or "not ok", test_count, name))
  print(("# %.1f s, %d MB resident"):format((uv.hrtime() - phase_start_ns) / 1e9, uv.resident_set_memory() // 1000000))
  if not is_ok then os.exit(1) end
  phase_start_ns = uv.hrtime()
end

local function open_node()
  local node <const> = assert(myco.open { name = "n1", data = arg[1], listen = "127.0.0.1:0" })
  assert(node:ready "2m")
  return node
end

---@return integer
local function count_jobs(node) return assert(node.jobs:queues())[1].waiting end

-- The last job is the only one of its key.
local function push_jobs(node)
  local pushers <const> = {}
  for first = 1, CONCURRENCY do
    pushers[first] = task.spawn(function()
      for number = first, JOB_COUNT - 1, CONCURRENCY do
        assert(node.jobs:push("work", { number, PADDING }, { key = "busy" }))
      end
    end)
  end
  for _, pusher in ipairs(pushers) do pusher:join() end
  assert(node.jobs:push("work", { JOB_COUNT, PADDING }, { key = "quiet" }))
end

---@return integer[] numbers The numbers of the first jobs, in the order of their starts.
local function run_first_jobs(node)
  local numbers <const> = {}
  local worker <const> = assert(node.jobs:work("work", function(job) table.insert(numbers, job.data[1]) end))
  repeat task.sleep "10ms" until #numbers >= 2
  worker:stop()
  return numbers
end

print "1..3"
local node = open_node()
push_jobs(node)
check(count_jobs(node) == JOB_COUNT, "one queue holds a million jobs")
node:close()

node = open_node()
check(count_jobs(node) == JOB_COUNT, "it has them all after a restart")

local numbers <const> = run_first_jobs(node)
check(numbers[1] == JOB_COUNT or numbers[2] == JOB_COUNT, "the last job, which has another key, runs first or second")
node:close()
