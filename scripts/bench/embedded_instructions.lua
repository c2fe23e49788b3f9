-- Counts the instructions per blocking call of the C library: embedded_instructions.lua --check|--record PROGRAM
--
-- A call that waits for the event loop can execute fewer instructions on its own thread than one that does the work
-- itself. A sample therefore counts only if none of its calls has waited. Any call may wait now and then, for example
-- for a read lease, so such a sample is repeated. Each count is the lowest of several samples.

package.path = "./?.lua;scripts/bench/?.lua;" .. package.path

local callgrind <const> = require "callgrind"
local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

local SAMPLES <const>, ATTEMPTS <const> = 10, 300
-- Patterns for the names of the functions in which a thread waits.
local LOOP <const> = { "sem_%a*wait", "cond_%a*wait" }
local LOOP_OR_PEER <const> = { "recv", table.unpack(LOOP) }
-- A get from memory reads the system clock until the node has calibrated runtime/env/quick_clock.h. That nearly doubles
-- its count, and can last for minutes on a busy machine.
local SYSTEM_CLOCK <const> = { "clock_gettime" }
local CALLS <const> = {
  { "local put", LOOP_OR_PEER }, { "local incr", LOOP_OR_PEER }, { "local scan", {} },
  { "local get", LOOP_OR_PEER, SYSTEM_CLOCK },
  { "remote put", LOOP }, { "remote get", LOOP }, { "replica get", LOOP_OR_PEER, SYSTEM_CLOCK },
}

local Nodes <const> = {}
Nodes.__index = Nodes

local function start(program)
  local folder <const> = helper.new_folder()
  local argv <const> = callgrind.command(folder, { "--collect-atstart=no", "--fair-sched=yes", "--vgdb=no", "--quiet" })
  table.move({ program, folder }, 1, 2, #argv + 1, argv)
  return setmetatable({ folder = folder, process = helper.spawn(argv, { talk = true }), dumps = 0 }, Nodes)
end

function Nodes:__close()
  self.process:kill "sigkill"
  self.process:wait_end()
  helper.remove(self.folder)
end

-- Returns a dump, and the number of calls in it.
function Nodes:sample(name)
  self.dumps = self.dumps + 1
  local printed <const> = #self.process.out
  self.process:write(name .. "\n")
  while not self.process.out:find("\n", printed + 1) do
    if self.process.status then error("the nodes exited: " .. self.process.err, 0) end
    self.process:wait_event()
  end
  return callgrind.take_dump(self.folder, self.dumps), tonumber(self.process.out:sub(printed + 1))
end

local function find_function(dump, patterns)
  for name, count in pairs(callgrind.functions(dump)) do
    for _, pattern in ipairs(patterns) do
      if count > 0 and name:find(pattern) then return name end
    end
  end
end

-- Returns the instructions per call. Otherwise it returns nil, the reason, and whether that reason is harmless.
function Nodes:lowest(name, waits, clock)
  local lowest, samples, uncalibrated, wait = math.maxinteger, 0, 0, nil
  for _ = 1, ATTEMPTS do
    local dump <const>, calls <const> = self:sample(name)
    local found <const> = find_function(dump, waits)
    if found then
      wait = found
    elseif find_function(dump, clock or {}) then
      uncalibrated = uncalibrated + 1
    else
      lowest, samples = math.min(lowest, callgrind.total(dump) // calls), samples + 1
      if samples == SAMPLES then return lowest end
    end
    task.sleep "10ms"
  end
  if uncalibrated >= SAMPLES then return nil, "the call does not wait, but the node's clock is not calibrated", true end
  return nil, ("the call waits in %s()"):format(wait)
end

local function count_all(found)
  local nodes <close> = start(arg[2])
  for _, call in ipairs(CALLS) do found(call[1], nodes:lowest(table.unpack(call))) end
end

io.stdout:setvbuf "line"
os.exit((arg[1] == "--record" and callgrind.record or callgrind.check)("embedded", "call", count_all))
