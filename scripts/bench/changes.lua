-- See scripts/bench/changes.

package.path = "./?.lua;" .. package.path

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local twins <const> = require "spec.support.mirrored_databases"

io.stdout:setvbuf("line")

local kills = math.tointeger(tonumber((...) or 100))
local wanted = math.tointeger(tonumber(select(2, ...) or 1000000))
if not kills or not wanted then
  io.stderr:write("changes: how many kills, and how many changes, are whole numbers\n")
  return 2
end

local status = 0
local pair <close> = twins.start(true)

local function compare()
  local from, to = pair:sums()
  if from == to then return "they are alike" end
  status = 1
  return ("WRONG, they differ:\n%s\n%s"):format(from, to)
end

-- ── Kills ──

for _ = 1, 100 do pair:work(100) end
if kills > 0 then
  pair:go_on()
  pair.workflow:die(kills)
  pair:rest()
end
pair.workflow:finish()
print(("killed %d times: %s"):format(kills, compare()))

-- ── Speed ──

-- Seconds of the processor that a process took, and those of its children that ended.
local function time_of(pid)
  local stat <close> = io.open(("/proc/%s/stat"):format(pid))
  local fields, ticks = {}, 0
  for field in (stat and stat:read("a"):match("%) (.*)") or ""):gmatch("%S+") do fields[#fields + 1] = field end
  for field = 12, 15 do ticks = ticks + (tonumber(fields[field]) or 0) end -- utime, stime, cutime, cstime
  return ticks / 100
end

-- The same of a server with its sessions.
local function took(server)
  local file <close> = assert(io.open(server.folder .. "/data/postmaster.pid"))
  local pid = file:read("l")
  local children <close> = assert(io.open(("/proc/%s/task/%s/children"):format(pid, pid)))
  local sum = time_of(pid)
  for child in children:read("a"):gmatch("%d+") do sum = sum + time_of(child) end
  return sum
end

-- What a run says at its end.
local function run()
  local process = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", pair.workflow.file, "--once" }
  local ended = process:wait_end()
  if ended ~= 0 then error(process.err, 0) end
  return json.decode(process.err:match("([^\n]*)\n*$"))
end

if wanted > 0 then
  local before = pair:writes()
  while pair:writes() - before < wanted do pair:work(1000) end
  local began_ms, own, source, destination = loop.now_ms(), time_of("self"), took(pair.from), took(pair.to)
  local said = run()
  local seconds = (loop.now_ms() - began_ms) / 1000
  local rate = said.records / seconds
  own, source, destination = time_of("self") - own, took(pair.from) - source, took(pair.to) - destination
  print(("processor time for each: %.1f µs at the source, %.1f µs of the workflow, %.1f µs at the destination"):format(
    source / said.records * 1e6, own / said.records * 1e6, destination / said.records * 1e6))
  print(("%d changes in %.1f s: %.0f a second; %s"):format(said.records, seconds, rate, compare()))
end
return status
