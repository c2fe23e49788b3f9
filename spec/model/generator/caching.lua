-- Generates loaders and write-behind writers for the septa that the other calls use.

local names <const> = require "spec.model.generator.names"

local M <const> = {}

function M.setup(g)
  -- Without a running writer, an invalidation or an eviction waits until its timeout. So a septum has only one of them.
  g.written_septum = g:maybe(70, "d1", g.cache_evicts and "d1" or "c1")
  g.writer_prefix = g:maybe(30, "{a}")
end

local function loader(g)
  g:open("loader", {
    septum = g:pick(g.inventory.septa), ttl = g:maybe(40, 10 * names.MINUTE), timeout = g:timeout(),
    loads_max = g:maybe(30, 1),
  })
end

local function load(g)
  local handle <const> = g:pick(g:open_handles "loader")
  if not handle then return loader(g) end
  -- Loaders do not find the keys that end with "2".
  g:use(handle, "load", { septum = handle.args.septum, key = g:pick(names.TAGS) .. g:pick { "1", "1", "big", "2" } })
end

local function invalidate(g)
  local septum <const> = g:pick(g.inventory.septa)
  if septum ~= g.written_septum then g:add("invalidate", { septum = septum, key = g:pick(names.TAGS) .. "1" }) end
end

local function writer(g)
  if not g.written_septum then return end
  local line <const> = g:open("writer", {
    septum = g.written_septum, name = "w", prefix = g.writer_prefix, size = g:maybe(30, 2), every = 20,
    fails = g:maybe(20),
  })
  g.inventory.writers[1] = line and { g.written_septum, "w" }
end

local function flush(g)
  if g.written_septum == "d1" then g:add("writer_flush", { septum = "d1" }) end
end

M.steps = { loader, load, load, load, invalidate, writer, flush }

function M.restore(g)
  if g.inventory.writers[1] then writer(g) end
end

-- Writers run on real time, and take each shard's changes in order. A last write to each shard shows that they are
-- done.
function M.audit(g)
  if not g.inventory.writers[1] then return end
  for _, tag in ipairs(g.writer_prefix and { g.writer_prefix } or names.TAGS) do
    local value <const> = g:value "v"
    g:add("put", { septum = g.written_septum, key = tag .. "last", value = value })
    g:direct("await", { word = "written-" .. value })
  end
  g:close_all "writer"
  g:add("writer_remove", { septum = g.written_septum, name = "w" })
end

return M
