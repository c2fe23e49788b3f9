-- The verbs on locks, barriers, elections and services.

local convert <const> = require "spec.model.lua.convert"
local json <const> = require "mycorrizal.json"

local M <const> = {}

local result <const> = convert.result

function M.lock(args, driver, call)
  local options <const> = {
    wait = convert.duration(args.wait),
    on_lost = function() driver:record("event", call.id, { kind = "lost" }) end,
  }
  local lock, message, code
  if args.permits == "1" then
    lock, message, code = call.nodosum:lock(args.name, options)
  else
    lock, message, code = call.nodosum:semaphore(args.name, tonumber(args.permits), options)
  end
  if not lock then return nil, message, code end
  driver.tokens[call.id] = lock.fence .. ":" .. lock.epoch
  driver:keep(call, "lock", lock)
  return { epoch = lock.epoch, token = lock.fence }
end

function M.release(args, driver, call)
  driver.handles[tonumber(args.handle)] = nil
  return result(nil, call.handle.api:release { timeout = args.timeout })
end

function M.barrier(args, driver, call)
  local barrier <const> = driver:api("barrier", call.nodosum:barrier(args.name, tonumber(args.parties)))
  return result("version", barrier[args.leave and "leave" or "enter"](barrier, { wait = convert.duration(args.wait) }))
end

function M.campaign(args, driver, call)
  return driver:keep(
    call,
    "election",
    call.nodosum:campaign(args.name, {
      on_gained = function(duty)
        driver.tokens[call.id] = args.name .. ":" .. duty.epoch
        driver:event(call, "gained", { epoch = duty.epoch })
        driver:count("gained-" .. call.id)
      end,
      on_lost = function() driver:event(call, "lost", {}) end,
    }, {
      priority = convert.number(args.priority),
      labels = args.labels and { zone = "a" },
      cooldown = convert.duration(args.cooldown),
    })
  )
end

function M.observe(args, driver, call)
  return driver:keep(
    call,
    "observer",
    call.nodosum:observe(
      args.name,
      function(state) driver:event(call, "leader", { leader = state.leader, epoch = state.epoch }) end
    )
  )
end

function M.transfer(args, _, call)
  return result(nil, call.nodosum:transfer_leader(args.name, args.to, { timeout = args.timeout }))
end

function M.advertise(args, driver, call)
  return driver:keep(
    call,
    "service",
    call.hypha:advertise(args.name, {
      address = args.address,
      version = args.version,
      tags = args.tag and { args.tag },
    })
  )
end

function M.health(args, _, call)
  call.handle.api:health(convert.flag(args.healthy))
  return {}
end

local function encode(instances)
  local entries <const> = {}
  for i, instance in ipairs(instances) do
    entries[i] = { address = instance.address, node = instance.node }
  end
  return json.encode(entries)
end

function M.lookup(args, _, call)
  local instances <const>, message <const>, code <const> =
    call.hypha:services(args.name, { tag = args.tag, timeout = args.timeout })
  return instances and { json = encode(instances) }, message, code
end

function M.lookup_one(args, _, call)
  local instance <const>, message <const>, code <const> =
    call.hypha:lookup(args.name, { tag = args.tag, timeout = args.timeout })
  if message then return nil, message, code end
  return { json = encode { instance } }
end

function M.watch_services(args, driver, call)
  return driver:keep(
    call,
    "service_watch",
    call.hypha:watch_services(args.name, function(instances)
      driver:event(call, "services", { json = encode(instances) })
      if #instances == 1 then driver:count(("services-%d-%s"):format(call.id, instances[1].address)) end
    end, { tag = args.tag })
  )
end

return M
