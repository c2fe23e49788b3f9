-- The driver of scripts/diskless-chaos. Run it in the top directory: diskless_chaos.lua PROGRAM FOLDER SECONDS SEED

package.path = "scripts/?.lua;" .. package.path

local cluster <const> = require "cluster"
local model <const> = require "diskless_model"
local myco <const> = require "mycorrizal"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local PROGRAM <const>, FOLDER <const>, SECONDS <const> = arg[1], arg[2], tonumber(arg[3])
local STORE <const> = ("s3://%s/chaos?endpoint=%s&path_style=1"):format(os.getenv "S3_BUCKET", os.getenv "S3_ENDPOINT")
local INSTANCES_MAX <const>, STORE_LEASE <const>, RECOVERY_LIMIT <const> = 8, "4s", "60s"
math.randomseed(math.tointeger(arg[4]) or 1)
io.stdout:setvbuf("line")

---@type diskless.history
local history <const> = { increment = {}, read = {}, kept = {}, plain = {}, epoch = {}, loss = {}, reset = {},
  closed = {}, crash = {} }
local processes <const>, running <const> = {}, {}
local slowest_recovery_ms = 0

local function now_ms() return uv.hrtime() // 1000000 end

local function start_instance()
  local name <const> = ("i%d"):format(#processes + 1)
  local directory <const> = ("%s/%s"):format(FOLDER, name)
  processes[#processes + 1] = cluster.spawn(
    { PROGRAM, "lua", "scripts/diskless_instance.lua", name, directory, STORE, STORE_LEASE },
    { log = directory .. ".log" })
  running[#running + 1] = processes[#processes]
end

local function end_instances(count, signal, index)
  local began_ms <const> = now_ms()
  for _ = 1, count do table.remove(running, index or math.random(#running)):kill(signal) end
  if signal == "sigkill" then table.insert(history.crash, { began_ms = began_ms, ended_ms = now_ms() + 1 }) end
end

local function scale_to(count)
  while #running < count do start_instance() end
  end_instances(#running - count, "sigterm")
end

local function has_written_since(process, since_ms)
  return tonumber(process.out:match(".*\nkept (%d+)") or 0) > since_ms
end

-- Waits until every running instance has written at level=object, with the handles that it opened at its start.
local function await_recovery()
  local since_ms <const> = now_ms()
  for _, process in ipairs(running) do
    cluster.wait_until("an instance to recover", RECOVERY_LIMIT,
      function() return has_written_since(process, since_ms) end, "200ms")
  end
  slowest_recovery_ms = math.max(slowest_recovery_ms, now_ms() - since_ms)
end

-- Kills some instances or all, or scales. The platform replaces killed instances, unless it also scales.
local function take_step()
  local count <const>, choice <const> = #running, math.random(5)
  local killed_count <const> = count == 0 and 0 or ({ 1, math.random(count), count })[choice] or 0
  local target <const> = (killed_count == 0 or math.random(3) == 1) and math.random(0, INSTANCES_MAX) or count
  if killed_count > 0 then end_instances(killed_count, "sigkill") end
  scale_to(target)
  return ("%d running, %d killed, scaled to %d"):format(count, killed_count, target)
end

local function read_history()
  for _, process in ipairs(processes) do
    for kind, began_ms, ended_ms, value in process.out:gmatch("(%a+) (%d+) (%d+) (%S+)\n") do
      table.insert(history[kind], { began_ms = tonumber(began_ms), ended_ms = tonumber(ended_ms), value = value })
    end
  end
end

local function check_history()
  local node <close> = assert(myco.open { name = "model", data = FOLDER .. "/model", store = STORE, diskless = true })
  assert(node:ready(RECOVERY_LIMIT))
  local septa <const> = { kept = assert(node.mycel:septum("kept")), plain = assert(node.mycel:septum("plain")) }
  return model.check(history, function(septum, key)
    local value <const>, message <const> = septa[septum]:get(key)
    assert(value or not message, message)
    return value == key
  end)
end

local function run()
  local began_ms <const> = now_ms()
  for count = 1, 2 do
    scale_to(count)
    await_recovery()
  end
  end_instances(1, "sigkill", 1) -- The first instance is the only voter, so even a short run has a restore and a reset.
  while now_ms() < began_ms + SECONDS * 1000 do
    if #history.crash == 1 or math.random(4) > 1 then await_recovery() end
    task.sleep(math.random() * 6)
    print(("%4d s: %s"):format((now_ms() - began_ms) // 1000, take_step()))
  end
  scale_to(3)
  await_recovery()
  scale_to(0)
  for _, process in ipairs(processes) do assert(task.deadline(RECOVERY_LIMIT, process.wait_end, process)) end
  read_history()
  local violations <const>, lost_count <const> = check_history()
  print(("%d instances, %d crashes, %d reports of a restore, %d resets, %d leaderships; slowest recovery: %.1f s")
    :format(#processes, #history.crash, #history.loss, #history.reset, #history.epoch, slowest_recovery_ms / 1000))
  print(("level=object: %d keys and %d increments. level=disk: %d keys, of which %d were lost")
    :format(#history.kept, #history.increment, #history.plain, lost_count))
  assert(#history.loss > 0 and #history.reset > 0, "the run had no restore, so it proves nothing")
  assert(#violations == 0, table.concat(violations, "\n"))
end

local ok <const>, message <const> = cluster.supervise(run)
for _, process in ipairs(processes) do process:kill("sigkill") end
print(ok and "all promises held" or ("FAILED: %s"):format(message))
os.exit(ok and 0 or 1)
