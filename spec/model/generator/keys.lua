-- Generates calls on keys: single operations, batches, transactions, scans, collections and watches.

local names <const> = require "spec.model.generator.names"

local M <const> = {}

local PLAIN_KEYS <const> = { "1", "2", "n" }
local TYPES <const> = { "hash", "list", "set", "sorted" }
local FIELDS <const> = { "f", "g", "h" }

local function spec(...) return (table.concat({ ... }, " "):gsub("%s+", " "):gsub(" $", "")) end

local function common_options(g, name)
  return spec(
    name == g.collections_septum and "types=yes" or "",
    "shards=" .. g:between(1, 4),
    g:option(25, "ttl=1h"),
    g:option(25, "read=local", "read=near"),
    g:option(20, "compression=zstd compression_min=64"),
    g:option(10, "idle=1h")
  )
end

function M.setup(g)
  -- A septum with collections cannot be resharded.
  g.collections_septum = g:pick { "d1", "c1", "c1" }
  g.resharded_septum = g.collections_septum == "d1" and "c1" or "d1"
  local replicas <const> = g.nodes < 3 and "" or g:option(40, "replicas=2", "replicas=2 min_in_sync=2")
  local durable <const> = spec(
    "kind=durable",
    common_options(g, "d1"),
    replicas,
    g:option(20, "replica_reads=no"),
    g.has_store and g:maybe_racy(15, "level=object") or g:option(20, "level=replicated")
  )
  g.cache_evicts = g:maybe_racy(20)
  local cache <const> = spec(
    "kind=cache",
    common_options(g, "c1"),
    g.cache_evicts and "entries=12 " .. g:pick { "eviction=lru", "eviction=lfu" } or ""
  )
  g:add("septum", { name = "d1", spec = durable })
  g:add("septum", { name = "c1", spec = cache })
  g:add "processor"
  g.inventory.septa, g.version_sources = { "d1", "c1" }, {}
end

local function pick_septum(g) return g:pick { "d1", "d1", "c1" } end

local function pick_ttl(g, percent) return g:maybe(percent, 10 * names.MINUTE, 60 * names.MINUTE, "never") end

-- Returns the arguments that every operation on one key has.
local function target(g, suffixes, septum)
  septum = septum or pick_septum(g)
  return {
    septum = septum, key = g:pick(names.TAGS) .. g:pick(suffixes), timeout = g:timeout(),
    fence = septum == "d1" and g:fence() or nil,
  }
end

local function with_condition(g, args)
  local source <const> = g.version_sources[args.septum .. args.key]
  local condition <const> = g:maybe(30, "if_absent", "if_present", "if_version", "if_version")
  if condition == "if_version" then
    args.if_version = source
  elseif condition then
    args[condition] = true
  end
  return args
end

local function add_with_version(g, verb, args)
  local line <const> = g:add(verb, args)
  if line then g.version_sources[args.septum .. args.key] = "@" .. line.id end
end

local function get(g)
  local args <const> = target(g, { "1", "2", "n", "big", "1", "2", "hash" })
  args.version_min = g:maybe(15) and g.version_sources[args.septum .. args.key]
  add_with_version(g, "get", args)
end

local function try_get(g) g:add("try_get", { septum = pick_septum(g), key = g:pick(names.TAGS) .. "1" }) end

local function put(g)
  local args <const> = with_condition(g, target(g, { "1", "2", "big" }))
  args.value = g:value("v", nil, args.key:find "big" and (g.value_size or g:size()))
  args.ttl = pick_ttl(g, 30)
  args.keep_ttl, args.cancel = not args.ttl and g:maybe(15), g:maybe_racy(5)
  add_with_version(g, "put", args)
end

local function remove(g)
  local verb <const> = g:pick { "del", "del", "take" }
  local args <const> = target(g, verb == "del" and { "1", "2", "n", "big", "list" } or PLAIN_KEYS)
  args.if_version = g:maybe(20) and g.version_sources[args.septum .. args.key]
  g:add(verb, args)
end

local function incr(g)
  local args <const> = with_condition(g, target(g, { "n", "n", "n", "1" }))
  args.delta, args.initial, args.ttl = g:between(-2, 9), g:maybe(20, 100), pick_ttl(g, 15)
  g:add("incr", args)
end

local function modify(g)
  local verb <const> = g:pick { "append", "swap", "process", "update" }
  local args <const> = target(g, { "1", "2" })
  if verb == "append" or verb == "swap" then with_condition(g, args).ttl = pick_ttl(g, 15) end
  args.value = g:value "v"
  g:add(verb, args)
end

local function set_ttl(g)
  local args <const> = target(g, PLAIN_KEYS)
  args.ttl = pick_ttl(g, 100)
  g:add(g:pick { "touch", "expire" }, args)
end

-- The writes of one thread to one key must take effect in order, although it waits only for the last one.
local function pipeline(g)
  local septum <const>, key <const> = pick_septum(g), g:pick(names.TAGS) .. "2"
  for _ = 1, g:between(2, 5) do
    g:add(
      g:pick { "put", "put", "append" },
      { septum = septum, key = key, value = g:value "v", nowait = g:maybe_racy(100) }
    )
  end
  g:add("put", { septum = septum, key = key, value = g:value "v" })
end

local function batch(g)
  local verb <const>, changes <const> = g:pick { "get", "put", "del" }, {}
  for i, tag in ipairs(names.TAGS) do
    changes[i] = ("%s:%s%d:%s"):format(verb, tag, g:between(1, 2), verb == "put" and g:value "v" or "")
  end
  g:add("batch", { septum = pick_septum(g), changes = table.concat(changes, ","), timeout = g:timeout() })
end

local function commit(g)
  local args <const>, tag <const>, changes <const> = target(g, PLAIN_KEYS), g:pick(names.TAGS), {}
  for i, suffix in ipairs(PLAIN_KEYS) do
    local verb <const> = g:pick(suffix == "n" and { "incr", "get" } or { "put", "put", "get", "del", "check" })
    local condition <const> = g:option(verb == "check" and 100 or verb == "put" and 15 or 0, "if_absent", "if_present")
    local value <const> = verb == "put" and g:value "v" or verb == "incr" and 1 or ""
    changes[i] = ("%s:%s%s:%s:%s"):format(verb, tag, suffix, value, condition)
  end
  args.key, args.changes = nil, table.concat(changes, ",")
  g:add("commit", args)
end

local function scan(g)
  local tag <const> = g:pick(names.TAGS)
  g:add("scan", {
    septum = pick_septum(g),
    prefix = g:maybe(50, tag, "{"),
    limit = g:maybe(50, 1, 2, 5),
    keys_only = g:maybe(20),
    sorted = g:maybe(20),
    reverse = g:maybe(15),
    start = g:maybe(15, "{a}2", "{b}"),
    stop = g:maybe(15, "{c}2"),
    timeout = g:timeout(),
  })
end

local function count(g)
  g:add("count", { septum = pick_septum(g), prefix = g:maybe(50, "{a}"), timeout = g:timeout() })
end

local function collection_target(g)
  local kind <const> = g:pick(TYPES)
  local args <const> = target(g, { kind }, g.collections_septum)
  args.type, args.key = kind, g:pick { "{a}", "{a}", "{b}" } .. kind
  return args
end

local EDITS <const> = {
  hash = { "put", "put", "drop", "replace" },
  set = { "put", "put", "drop", "replace" },
  list = { "insert", "insert", "insert", "set", "remove", "replace" },
  sorted = { "put", "put", "drop", "remove" },
}

local function edit(g)
  local args <const> = collection_target(g)
  for _ = 1, 3 do
    args.edit = g:pick(EDITS[args.type])
    args.field = args.type ~= "list" and args.edit ~= "remove" and g:pick(FIELDS)
    args.value = (args.type == "hash" or args.type == "list") and g:value "v"
    args.score = args.type == "sorted" and g:between(1, 4)
    args.place = (args.type == "list" or args.edit == "remove") and g:pick { 0, -1, args.type == "list" and 1 or 0 }
    g:add("edit", args)
  end
end

local function elements(g)
  local args <const> = collection_target(g)
  if args.type == "list" then
    args.from = g:maybe(50, 0, 1)
    args.max = args.from and g:between(1, 2)
  elseif args.type == "sorted" and g:chance(40) then
    args.low, args.high = g:between(1, 2), g:between(2, 4)
  else
    args.field = g:maybe(40, table.unpack(FIELDS))
  end
  g:add("elements", args)
end

local function hash_incr(g)
  g:add(
    "hash_incr",
    { septum = g.collections_septum, key = "{a}hash", type = "hash", field = "n", delta = g:between(1, 5) }
  )
end

local function watch(g, previous)
  local septum <const> = previous and previous.args.septum or pick_septum(g)
  local prefix <const> = previous and previous.args.prefix or g:pick { "{", "{a}", "{b}" }
  g:open(
    "watch",
    {
      septum = septum, prefix = prefix, resume = previous and previous.id, keys_only = not previous and g:maybe(15),
    },
    function()
      g:add("put", { septum = septum, key = (prefix == "{" and "{c}" or prefix) .. "1", value = g:value "v" })
    end
  )
end

local function resume_watch(g)
  local previous <const> = g:pick(g:open_handles "watch")
  if not previous or previous.args.keys_only then return end
  g:use(previous, "watch_token")
  g:close(previous)
  put(g)
  watch(g, previous)
end

local function alter(g)
  g:add(
    "alter",
    { name = pick_septum(g), spec = "value_size=" .. g:between(2, 4) .. "MiB", if_version = g:maybe(30, 1) }
  )
end

M.steps = {
  get, get, get, try_get, put, put, put, put, remove, incr, modify, modify, set_ttl, pipeline, batch, commit, commit,
  scan, count, edit, edit, edit, elements, elements, hash_incr, watch, watch, resume_watch, alter,
}

function M.audit(g)
  for _, septum in ipairs(g.inventory.septa) do
    g:add("scan", { septum = septum })
    g:add("count", { septum = septum })
  end
  for _, kind in ipairs(TYPES) do
    g:add("elements", { septum = g.collections_septum, key = "{a}" .. kind, type = kind })
  end
end

return M
