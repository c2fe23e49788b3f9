-- See scripts/bench/workflow-memory.

package.path = "./?.lua;" .. package.path

local control <const> = require "spec.support.control"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local postgres <const> = require "spec.support.postgres"
local task <const> = require "mycorrizal.task"

local MEGABYTES <const>, WORKFLOWS <const>, LIMIT_MB <const> = tonumber((...)) or 1000, 3, 15
local LINE <const> = ('{"id":%%d,"note":"%s"}\n'):format(("x"):rep(200))

-- Of a process, in megabytes: all that it holds, and what no other one has, too.
local function memory(pid)
  local file <close> = assert(io.open(("/proc/%d/smaps_rollup"):format(pid)))
  local text = file:read("a")
  local function sum(...)
    local kib = 0
    for _, field in ipairs { ... } do kib = kib + tonumber(text:match(field .. ":%s+(%d+) kB")) end
    return kib / 1024
  end
  return sum("Rss"), sum("Private_Clean", "Private_Dirty")
end

local function append(path, count)
  local file <close> = assert(io.open(path, "a"))
  for id = 1, count do file:write(LINE:format(id)) end
end

-- How many records arrived, over all workflows.
local function written(node)
  local sum = 0
  for _, workflow in ipairs(json.decode(helper.pulse(node, { "workflow", "list", "--json" }).out) or {}) do
    sum = sum + workflow.written
  end
  return sum
end

-- destination(number) is the last step of each; what follows are arguments of the node.
local function measure(name, destination, ...)
  local folder <const>, files = helper.new_folder(), {}
  for i = 1, WORKFLOWS do
    append(("%s/in%d.jsonl"):format(folder, i), 1)
    files[i] = ("%q"):format(helper.write(("%s/flow%d.lua"):format(folder, i),
      ('return { { "file", path = "in%d.jsonl" }, { "filter", where = "id > 0" }, { %s } }'):format(
        i, destination(i))))
  end
  local config = helper.write(
    folder .. "/node.lua", ("return { workflows = { %s } }"):format(table.concat(files, ", ")))
  local node <const> = helper.start_node(folder, "--config", config, ...)
  local _ <close> = setmetatable({}, { __close = function()
    helper.stop_node(node)
    helper.remove(folder)
  end })
  helper.wait_until("the first records", 60, function() return written(node) == WORKFLOWS end)
  task.sleep("10s") -- it lets go of the code of its start some seconds after the last library was loaded
  local rest, own = memory(node.process.pid)
  local count = MEGABYTES * 1000000 // #LINE // WORKFLOWS
  for i = 1, WORKFLOWS do append(("%s/in%d.jsonl"):format(folder, i), count) end
  local most, most_own, look_ms, began_ms = 0, 0, 0, loop.now_ms()
  helper.wait_until("all records", 3600, function()
    local now, now_own = memory(node.process.pid)
    most, most_own = math.max(most, now), math.max(most_own, now_own)
    if loop.now_ms() < look_ms then return false end
    look_ms = loop.now_ms() + 2000
    return written(node) == (count + 1) * WORKFLOWS
  end)
  print(("%-10s  %5.1f (%4.1f)  %5.1f (%4.1f), in %.0f s"):format(
    name, rest, own, most, most_own, (loop.now_ms() - began_ms) / 1000))
  return math.max(rest, most)
end

print(("MB of a node with %d workflows (not shared with other programs)"):format(WORKFLOWS))
print(("            at rest       with %d MB to catch up"):format(MEGABYTES))
local function to_file(i) return ('"file", path = "out%d.jsonl"'):format(i) end
local most = measure("files", to_file)
local plane <const>, api <const>, stop <const> = control.start()
local token <const> = helper.pulse(plane, { "daemon", "invite" }).out:match "%x+"
most = math.max(most, measure("a daemon", to_file, "--control", api.api:match "^%a+://[^/]+", "--token", token))
stop()
local server <close> = postgres.start "fsync = off"
most = math.max(most, measure("PostgreSQL", function(i)
  return ('"postgres", url = %q, table = "lines%d", create = true'):format(server.url, i)
end))
print(("memory_mb: %.1f (limit: %d)"):format(most, LIMIT_MB))
return most <= LIMIT_MB and 0 or 3
