-- See scripts/bench/workflow-latency. The server keeps the time of each commit (track_commit_timestamp).

package.path = "./?.lua;" .. package.path

local helper <const> = require "spec.support.helper"
local loop <const> = require "mycorrizal.io.loop"
local postgres <const> = require "spec.support.postgres"
local task <const> = require "mycorrizal.task"

local RATE <const>, SECONDS <const> = tonumber((...)) or 1000, tonumber((select(2, ...))) or 20

local server <close> = postgres.start "fsync = off"
server:ask "alter system set track_commit_timestamp = on"
server:kill()
server:start()
server:ask "create table lines (id int, written float8, note text)"

local folder <const> = helper.new_folder()
local log <const> = assert(io.open(folder .. "/app.jsonl", "w"))
log:setvbuf("line")
helper.write(folder .. "/lines.lua", ([[
  return { { "file", path = "app.jsonl" }, { "postgres", url = %q, table = "lines" } }]]):format(server.url))
local argv <const> = { helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/lines.lua" }
local workflow <const> = helper.spawn(argv, { log = folder .. "/log" })
local _ <close> = setmetatable({}, { __close = function()
  workflow:kill("sigterm")
  workflow:wait_end()
  helper.remove(folder)
end })

local function write(id)
  log:write(('{"id":%d,"written":%.3f,"note":"%s"}\n'):format(id, loop.wall_ms(), ("x"):rep(100)))
end
write(0)
helper.wait_until("the first row", 30, function() return server:ask "select count(*) from lines" == "1" end)

local began <const>, sent = loop.now_ms(), 0
while sent < RATE * SECONDS do
  local due = math.min(RATE * SECONDS, (loop.now_ms() - began) * RATE // 1000)
  for id = sent + 1, due do write(id) end
  sent = math.max(sent, due)
  task.sleep("1ms")
end
helper.wait_until("the last row", 60, function()
  return math.tointeger(tonumber(server:ask "select count(*) from lines")) == sent + 1
end)

local status <const> = assert(io.open(("/proc/%d/status"):format(workflow.pid))):read("a")
print(("%d lines at %d a second: ms from written to committed, p50, p99, most: %s"):format(sent, RATE, server:ask [[
  select string_agg(round(ms::numeric, 1)::text, ', ') from (
    select unnest(percentile_cont(array[0.5, 0.99, 1]) within group (order by ms)) ms from (
      select extract(epoch from pg_xact_commit_timestamp(xmin)) * 1000 - written as ms from lines where id > 0) x) y]]))
print(("memory of the workflow: %.1f MB, %.1f at most"):format(
  status:match("VmRSS:%s*(%d+)") / 1024, status:match("VmHWM:%s*(%d+)") / 1024))
