-- Generates locks, barriers, elections and services.

local names <const> = require "spec.model.generator.names"

local M <const> = {}

local PERMITS <const> = { d1 = 1, s1 = 2 }

local function lock(g)
  local name <const> = g:pick(names.SHARED)
  local line <const> = g:open("lock", {
    name = name, permits = PERMITS[name], wait = g:maybe_racy(60, 50, 400) or 0, nowait = g:maybe_racy(25),
  })
  if not g:chance(60) then return end
  local handle <const> = g.handles[#g.handles]
  g:add("put", { septum = "d1", key = g:pick(names.TAGS) .. "1", value = g:value "v", fence = "@" .. line.id })
  g:close(handle, g:pick { "close", "release" }, { timeout = g:timeout() })
end

local function release(g) g:close(g:pick(g:open_handles "lock"), "release") end

local function barrier(g)
  if g.is_sequential then return g:add("barrier", { name = "gate", parties = 1, wait = g.timeout_ms }) end
  local leave <const> = g:maybe(30)
  g.inside = nil
  for _ = 1, 2 do
    g:add(
      "barrier",
      { name = "gate", parties = 2, wait = 200, leave = leave, nowait = true, node = g:between(1, g.nodes) }
    )
  end
end

local function campaign(g)
  local name <const> = g:pick(names.SHARED)
  for _, handle in ipairs(g:open_handles "campaign") do
    if handle.args.name == name and (handle.node == g.node or g.is_sequential) then return g:close(handle) end
  end
  g:open(
    "campaign",
    { name = name, priority = g:maybe(30, 1, 5), labels = g:maybe(30, "zone=a"), cooldown = g:maybe(20, 50) }
  )
end

local function observe(g) g:open("observe", { name = g:pick(names.SHARED) }) end

local function transfer(g)
  if not g.is_sequential then
    g:add("transfer", { name = g:pick(names.SHARED), to = "n" .. g:between(1, g.nodes), timeout = g:timeout() })
  end
end

local function advertise(g)
  g:open("advertise", {
    name = g:pick(names.SHARED), address = g:value "host" .. ":80", version = g:maybe(50, "2"),
    tag = g:maybe(50, "eu"),
  })
end

local function health(g) g:use(g:pick(g:open_handles "advertise"), "health", { healthy = g:between(0, 1) }) end

local function lookup(g)
  if g.is_sequential then return end
  local args <const> = { name = g:pick(names.SHARED), tag = g:maybe(40, "eu") }
  if g:chance(30) then return g:open("watch_services", args) end
  args.timeout = g:timeout()
  g:add(g:pick { "lookup", "lookup", "lookup_one" }, args)
end

local function overview(g) g:add(g:pick { "sync", "overview" }, { timeout = g:timeout() }) end

M.steps =
  { lock, lock, lock, release, barrier, campaign, campaign, observe, transfer, advertise, health, lookup, overview }

-- A request that waits for a lock must get its result, whatever happens to its node.
function M.occupy(g)
  for _ = 1, 2 do
    g.node = g:between(1, g.nodes)
    g:open("lock", { name = "d1", permits = 1, wait = 1000, nowait = true })
  end
end

-- Once everything is closed, each lock must be free, a new candidate must win, and only a new service may be listed.
function M.audit(g)
  for _, verb in ipairs { "lock", "campaign", "advertise", "channel" } do
    g:close_all(verb)
  end
  for _, name in ipairs(names.SHARED) do
    for _ = 1, PERMITS[name] do
      g:open("lock", { name = name, permits = PERMITS[name], wait = 20000 })
    end
    g:direct("await", { word = "gained-" .. g:open("campaign", { name = name }).id })
  end
  local address <const> = g:value "host" .. ":80"
  g:open("advertise", { name = "d1", address = address })
  g.node = g:between(1, g.nodes)
  g:direct("await", { word = ("services-%d-%s"):format(g:open("watch_services", { name = "d1" }).id, address) })
end

return M
