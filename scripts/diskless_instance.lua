-- One instance of the application in scripts/diskless-chaos: diskless_instance.lua NAME DIRECTORY STORE LEASE
-- It opens its handles once, and prints a line "KIND BEGAN_MS ENDED_MS VALUE" for each success. SIGTERM stops it.

package.path = "scripts/?.lua;" .. package.path

local cluster <const> = require "cluster"
local myco <const> = require "mycorrizal"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local NAME <const>, PAUSE <const> = arg[1], "500ms"
io.stdout:setvbuf("line")

local function now_ms() return uv.hrtime() // 1000000 end

local function report(kind, began_ms, value)
  io.stdout:write(("%s %d %d %s\n"):format(kind, began_ms, now_ms(), value))
end

local node <close> = assert(myco.open { name = NAME, data = arg[2], store = arg[3], diskless = true,
  store_lease = arg[4], log = "text", log_level = "info" })

local function open_septum(name, options)
  return cluster.wait_until("the septum " .. name, "10m", function() return node.mycel:septum(name, options) end)
end

local function report_losses()
  for event in node.hypha:events { follow = true } do
    if event.kind == "store.restored" or event.kind == "hyphae.loss_accepted" then
      report("loss", now_ms(), event.kind)
    elseif event.kind == "node.reset" then
      report("reset", now_ms(), NAME)
    end
  end
end

local function work()
  task.spawn(report_losses)
  assert(node:ready("10m"))
  local kept <const> = open_septum("kept", { kind = "durable", level = "object", hyphae = 2 })
  local plain <const> = open_septum("plain", { kind = "durable", hyphae = 4 })
  node.nodosum:campaign("boss", { on_gained = function(duty) report("epoch", now_ms(), duty.epoch) end })
  for number = 1, math.maxinteger do
    local key <const> = ("%s/%d"):format(NAME, number)
    local operations <const> = {
      { "increment", function() return kept:incr("counter") end },
      { "read", function() return kept:get("counter") end },
      { "kept", function() return kept:put(key, key) and key end },
      { "plain", function() return plain:put(key, key) and key end },
    }
    for _, operation in ipairs(operations) do
      local began_ms <const> = now_ms()
      local value <const>, _, code <const> = operation[2]()
      if value then report(operation[1], began_ms, value) end
      if code == "ECLOSED" then report("closed", began_ms, operation[1]) end
    end
    task.sleep(PAUSE)
  end
end

local ok <const>, message <const>, was_stopped <const> = cluster.supervise(work)
assert(ok or was_stopped, message)
