-- See scripts/bench/backlog. Records go over TCP into the workflow, which has them in its buffer.

package.path = "./?.lua;" .. package.path

local helper <const> = require "spec.support.helper"
local loop <const> = require "mycorrizal.io.loop"
local postgres <const> = require "spec.support.postgres"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local MB <const> = tonumber((...)) or 1000
local MOST_MB <const> = 15
local AT_ONCE <const>, NOTES <const> = 100, {}
for i = 1, AT_ONCE do -- The notes are random, because the buffer would compress repeated text to almost nothing.
  NOTES[i] = ("x"):rep(970):gsub(".", function() return string.char(math.random(97, 122)) end)
end

local server <close> = postgres.start "fsync = off"
server:ask "create table lines (id int primary key, note text)"

local folder <const> = helper.new_folder()
local log <const> = folder .. "/log"
helper.write(folder .. "/lines.lua", ([[return {
  { "tcp", listen = "127.0.0.1:0", buffer = "%dMiB" },
  { "postgres", url = %q, table = "lines", key = "id" } }]]):format(2 * MB, server.url))
local argv <const> = { helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/lines.lua" }
local workflow <const> = helper.spawn(argv, { log = log })
local _ <close> = setmetatable({}, { __close = function()
  workflow:kill("sigterm")
  workflow:wait_end()
  helper.remove(folder)
end })

local function memory(which)
  local status <close> = assert(io.open(("/proc/%d/status"):format(workflow.pid)))
  return tonumber(status:read("a"):match(which .. ":%s*(%d+)")) / 1024
end

local function count() return math.tointeger(tonumber(server:ask "select count(*) from lines")) end

local address <const> = helper.wait_until("the workflow to listen", 30, function()
  return assert(io.open(log)):read("a"):match "listening on (%S+)"
end)
local sender <const> = assert(stream.connect(address))
local sent = 0
local function send()
  local lines = {}
  for i = 1, AT_ONCE do lines[i] = ('{"id":%d,"note":"%s"}\n'):format(sent + i, NOTES[i]) end
  assert(sender:write(table.concat(lines)))
  sent = sent + AT_ONCE
end

send()
helper.wait_until("the first rows", 30, function() return count() == sent end)
task.sleep "6s" -- in which it lets go of what only its start needed
print(("at rest              %5.1f MB"):format(memory "VmRSS"))

helper.write(("/proc/%d/clear_refs"):format(workflow.pid), "5") -- VmHWM begins anew
server:kill()
local began = loop.now_ms()
while sent * 1000 < MB * 1000000 do send() end
local took <const> = (loop.now_ms() - began) / 1000
task.sleep("5s")
local with_backlog <const>, most <const> = memory "VmRSS", memory "VmHWM"
print(("%4d MB of backlog   %5.1f MB, %.1f at most; it came in %.0f s, %.1f MB/s"):format(
  MB, with_backlog, most, took, MB / took))

server:start()
began = loop.now_ms()
helper.wait_until("all rows", 1200, function() return count() == sent end)
print(("all %d rows are there after %.0f s; %.1f MB"):format(sent, (loop.now_ms() - began) / 1000, memory "VmRSS"))
if most > MOST_MB then
  print(("the workflow holds more than %d MB"):format(MOST_MB))
  return 3 -- what it started ends with it
end
