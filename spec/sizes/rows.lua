-- The counts that multiply memory or the cost of a restart. scenario.lua runs each at two sizes.

local core <const> = require "mycorrizal.core"
local msgpack <const> = require "mycorrizal.msgpack"
local task <const> = require "mycorrizal.task"

--- The functions with a `node` run in the process of the first node.
---@class sizes.row
---@field name string
---@field size integer The limit of docs/limits.md, or the largest size that is tested.
---@field limit integer? If it is above `size`, for `scripts/sizes NAME=SIZE`.
---@field small_size integer? (default: a tenth)
---@field small_runs integer? The number of consecutive runs at that size (default: 1). A machine's speed varies over
--- time, so if nearly all of the cost is linear, they must last about as long as the run at the limit.
---@field settings (fun(size: integer): table)? For spec.sizes.cluster.
---@field create fun(node: myco.node, size: integer)
---@field is_stored boolean? Unless true, the items end with the first node's process, which creates them again.
---@field age fun(cluster: sizes.cluster, size: integer)? Runs after the first `create`.
---@field count fun(node: myco.node, size: integer): integer The items that are listed, or that work.
---@field exceed (fun(node: myco.node, size: integer): string[])? Adds one more. Returns the error's code and message.
---@field refusal string[]? The expected code, and a pattern for the message.
---@field warning string? A pattern for doctor's warning about the limit.
---@field stall_ms_max number? The run then has only one graceful restart, whose CPU time is compared too.

local held <const> = {} -- Handles that stay open for the life of the process.
local function hold(...) held[#held + 1] = assert(...) end

local function ignore() end

local function with_much_memory() return { memory = "4GiB" } end

local function outcome(_, message, code) return { code or "none", tostring(message) } end

--- Calls action(1) to action(count) in `width` concurrent tasks.
local function in_parallel(count, action, width)
  local tasks <const>, next_number = {}, 0
  for i = 1, math.min(count, width or 256) do
    tasks[i] = task.spawn(function()
      while next_number < count do
        next_number = next_number + 1
        action(next_number)
      end
      return true
    end)
  end
  for _, one in ipairs(tasks) do assert(one:join()) end
end

local function count_if(items, predicate)
  local count = 0
  for _, item in pairs(assert(items)) do count = count + (predicate(item) and 1 or 0) end
  return count
end

local function is_numbered(item) return item.name:find "^x%d" end

local function durable(node, name, options)
  options = options or {}
  options.kind = "durable"
  return assert(node.mycel:septum(name, options))
end

local function events(node) return assert(node.cytoplasm:stream("events", {})) end

local function septa_with(shards)
  return function(node, size) in_parallel(size, function(i) durable(node, "x" .. i, { shards = shards }) end, 16) end
end

local function count_septa(node) return count_if(node.mycel:septa(), is_numbered) end

local function put_keys(septum, count)
  local items <const> = {}
  for i = 1, count do items["k" .. i] = "v" end
  assert(septum:put_many(items))
end

local function count_members(node, topic)
  return count_if(node:inspect(topic), function(member) return member.state == "alive" end)
end

local function first_lock(node) return assert(node.nodosum:locks())[1] or { holders = {}, waiters = {} } end

-- The items that have been notified since the previous call.
local notified = {}
local function take_notified_count()
  local count <const> = count_if(notified, function() return true end)
  notified = {}
  return count
end
local function count_notified(trigger)
  take_notified_count()
  assert(trigger())
  local count
  repeat
    count = count_if(notified, function() return true end)
    task.sleep "300ms"
  until count == count_if(notified, function() return true end)
  return count
end

local delivery_count = 0
local function count_delivery() delivery_count = delivery_count + 1 end

local function count_round(node)
  return tonumber((durable(node, "rounds"):get "count"))
end

---@type sizes.row[]
return {
  {
    name = "restart", size = 500, small_runs = 3, is_stored = true, create = septa_with(64), count = count_septa,
    stall_ms_max = 100,
  },
  {
    -- The load's septum is the 1,024th.
    name = "septa", size = 1023, is_stored = true, create = septa_with(4), count = count_septa,
    exceed = function(node) return outcome(node.mycel:septum("extra", { kind = "durable" })) end,
    refusal = { "ETOOBIG", "1,024 septa" }, warning = "septa and streams",
  },
  {
    name = "streams", size = 1023, is_stored = true,
    create = function(node, size)
      in_parallel(size, function(i) assert(assert(node.cytoplasm:stream("x" .. i, {})):publish("s", i)) end, 16)
    end,
    count = function(node)
      return count_if(node.cytoplasm:streams(), function(name)
        return assert(assert(node.cytoplasm:stream(name)):read {})[1]
      end)
    end,
    exceed = function(node) return outcome(node.cytoplasm:stream("extra", {})) end,
    refusal = { "ETOOBIG", "1,024 septa and streams" }, warning = "septa and streams",
  },
  {
    name = "shards", size = 4096, is_stored = true,
    create = function(node, size) put_keys(durable(node, "wide", { shards = size }), size) end,
    count = function(node) return assert(durable(node, "wide"):count()) end,
    exceed = function(node, size) return outcome(node.mycel:septum("extra", { shards = size + 1 })) end,
    refusal = { "EINVAL", "4,?096" },
  },
  {
    name = "copies", size = 8, small_size = 2, is_stored = true, settings = function() return { nodes = 8 } end,
    create = function(node, size) put_keys(durable(node, "copied", { replicas = size - 1 }), 1000) end,
    count = function(node)
      local fewest = math.maxinteger
      for _, shard in ipairs(assert(node:inspect "shards/copied")) do fewest = math.min(fewest, #shard.in_sync) end
      return assert(durable(node, "copied"):count()) == 1000 and fewest or 0
    end,
    exceed = function(node, size) return outcome(node.mycel:septum("extra", { replicas = size })) end,
    refusal = { "EINVAL", "7" },
  },
  {
    name = "members", size = 30, is_stored = true, settings = function(size) return { nodes = size } end,
    create = ignore, count = function(node) return count_members(node, "members") end,
  },
  {
    -- The cluster has three elections of its own.
    name = "elections", size = 65533,
    create = function(node, size)
      local won_count = 0
      local options <const> = { on_gained = function() won_count = won_count + 1 end }
      for i = 1, size do hold(node.nodosum:campaign("x" .. i, options)) end
      while won_count < size do task.sleep "100ms" end
    end,
    count = function(node)
      return count_if(node.nodosum:leaders(), function(entry) return entry.held_here and is_numbered(entry) end)
    end,
    exceed = function(node) return outcome(node.nodosum:campaign "extra") end,
    refusal = { "ETOOBIG", "65,536" }, warning = "elections",
  },
  {
    name = "locks", size = 65536,
    create = function(node, size)
      in_parallel(size, function(i) hold(node.nodosum:lock("x" .. i)) end, 500)
    end,
    count = function(node) return count_if(node.nodosum:locks(), is_numbered) end,
    exceed = function(node) return outcome(node.nodosum:lock "extra") end,
    refusal = { "ETOOBIG", "65,536" }, warning = "locks",
  },
  {
    name = "permits", size = 1024,
    create = function(node, size)
      in_parallel(size, function() hold(node.nodosum:semaphore("x", size)) end)
    end,
    count = function(node) return #first_lock(node).holders end,
    exceed = function(node, size) return outcome(pcall(node.nodosum.semaphore, node.nodosum, "extra", size + 1)) end,
    refusal = { "none", "1 to 1024" },
  },
  {
    name = "lock-callers", size = 4096,
    create = function(node, size)
      for _ = 1, size do task.start(function() held[#held + 1] = node.nodosum:lock("x", { wait = "1h" }) end) end
    end,
    count = function(node)
      local lock <const> = first_lock(node)
      return #lock.holders + #lock.waiters
    end,
    exceed = function(node) return outcome(node.nodosum:lock "x") end,
    refusal = { "EFULL", "4,096" },
  },
  {
    name = "roles", size = 4096, is_stored = true,
    create = function(node, size)
      in_parallel(size, function(i) -- Access:set() would read all roles for each.
        local role <const> = msgpack.pack { rights = { "mycel:read x" .. i } }
        assert(task.await(core.access_change, node.handle, "role/x" .. i, role, "", 0))
      end)
    end,
    count = function(node) return count_if(node.access:list "role", function() return true end) end,
    exceed = function(node) return outcome(node.access:set("role", "extra", { rights = {} })) end,
    refusal = { "EFULL", "4,096" }, warning = "users",
  },
  {
    name = "fencing-names", size = 1024, is_stored = true,
    create = function(node, size)
      local septum <const> = durable(node, "fenced", { shards = 1 })
      in_parallel(size, function(i) assert(septum:put("k", "v", { fence = { name = "x" .. i, epoch = 2 } })) end)
    end,
    count = function(node, size)
      local septum <const>, count = durable(node, "fenced"), 0
      in_parallel(size, function(i)
        local code <const> = select(3, septum:put("k", "v", { fence = { name = "x" .. i, epoch = 1 } }))
        count = count + (code == "EFENCED" and 1 or 0)
      end)
      return count
    end,
    exceed = function(node) return outcome(durable(node, "fenced"):put("k", "v", { fence = "extra:1" })) end,
    refusal = { "ETOOBIG", "1,?024" },
  },
  {
    name = "writers", size = 16,
    create = function(node, size)
      local septum <const> = durable(node, "rows")
      for i = 1, size do hold(septum:write_behind("x" .. i, function() notified[i] = true end, { every = "10ms" })) end
    end,
    count = function(node) return count_notified(function() return durable(node, "rows"):put("k", "v") end) end,
    exceed = function(node) return outcome(durable(node, "rows"):write_behind("extra", ignore)) end,
    refusal = { "ETOOBIG", "16" },
  },
  {
    -- The node has some subscriptions of its own. Neither Lua's objects for the rest nor their list would fit in one
    -- Lua state, so this row uses the binding directly, and counts deliveries.
    name = "subscriptions", size = 524000, settings = with_much_memory,
    create = function(node, size)
      for i = 1, size do
        hold(core.subscribe(node.handle, "x." .. i, nil, 64, 0, 0, count_delivery, ignore))
        if i % 1000 == 0 then task.sleep "1ms" end
      end
    end,
    count = function(node, size)
      delivery_count = 0
      for i = 1, size do
        assert(node.cytoplasm:publish("x." .. i, ""))
        if i % 1000 == 0 then task.sleep "1ms" end
      end
      assert(node.cytoplasm:flush())
      return delivery_count
    end,
  },
  {
    name = "groups", size = 4096, is_stored = true,
    create = function(node, size)
      local stream <const> = events(node)
      assert(stream:publish("s", "v"))
      in_parallel(size, function(i) assert(stream:consume("x" .. i, {})):close() end)
    end,
    count = function(node) return #assert(events(node):info())[1].groups end,
    exceed = function(node) return outcome(events(node):consume("extra", {})) end,
    refusal = { "ETOOBIG", "4,096 consumer groups" },
  },
  {
    name = "waiting-reads", size = 16384,
    create = function(node, size)
      local stream <const> = events(node)
      in_parallel(size, function(i) hold(stream:consume("x" .. i % 16, { from = "end" }, ignore)) end)
    end,
    count = function(node, size)
      local stream <const> = events(node)
      local active <close> = assert(stream:consume("active", { from = "end" }))
      assert(stream:publish("s", "v"))
      assert(active:fetch(1, { wait = 60 }))[1]:ack()
      return math.min(size, assert(stream:info())[1].asked)
    end,
  },
  {
    name = "unacknowledged", size = 65536,
    create = function(node, size)
      local stream <const> = events(node)
      in_parallel(size + 1 - assert(stream:info())[1].last, function() assert(stream:publish("s", "v")) end, 4096)
      local pending <const> = size == 65536 and size + 1 or size -- A larger value counts as the limit.
      hold(stream:consume("x", { from = "start", pending = pending, in_flight = size + 1, ack = "1h" }))
    end,
    count = function(node, size)
      repeat until not assert(held[1]:fetch(1024, { wait = 0.3 }))[1]
      local group <const> = assert(events(node):info())[1].groups[1]
      assert(group.given <= size, "the group has too many unacknowledged messages")
      return math.min(size, group.given + group.waiting) -- A crashed consumer's messages may await their timeout.
    end,
  },
  {
    name = "jobs", size = 2000000, small_runs = 7, is_stored = true, settings = with_much_memory,
    create = function(node, size)
      local function push() assert(node.jobs:push("x", "v")) end
      push()
      -- The queue is one shard. If a node lacked it, each restart would copy all jobs or none, depending on its timing.
      assert(node.mycel:alter("_timed", { replicas = 2 }))
      in_parallel(size - 1, push, 4096)
    end,
    count = function(node)
      assert(#assert(node.jobs:list "x") == 1000)
      return assert(node.jobs:queues())[1].waiting
    end,
    exceed = function(node) return outcome(node.jobs:push("x", "v")) end,
    refusal = { "ENOSPC", "full" }, warning = "jobs",
  },

  -- These counts have no limit.
  {
    name = "workers", size = 1000,
    create = function(node, size)
      in_parallel(size, function(i) hold(node.jobs:work("x" .. i, function() notified[i] = true end)) end)
    end,
    count = function(node, size)
      return count_notified(function()
        in_parallel(size, function(i) assert(node.jobs:push("x" .. i, "v")) end)
        return true
      end)
    end,
  },
  {
    name = "queues", size = 10000, is_stored = true,
    create = function(node, size) in_parallel(size, function(i) assert(node.jobs:push("x" .. i, "v")) end) end,
    count = function(node) return #assert(node.jobs:queues()) end,
  },
  {
    name = "tasks", size = 20000,
    create = function(_, size)
      for _ = 1, size do hold(task.start(task.sleep, "1h")) end
    end,
    count = function() return count_if(held, function(one) return one.status == "running" end) end,
  },
  {
    name = "watches", size = 10000,
    create = function(node, size)
      local septum <const> = durable(node, "watched")
      in_parallel(size, function(i) hold(septum:watch("k", function(event) notified[i] = event.key end)) end)
    end,
    count = function(node) return count_notified(function() return durable(node, "watched"):put("k", "v") end) end,
  },
  {
    name = "clients", size = 20, is_stored = true, settings = function(size) return { clients = size } end,
    create = ignore, count = function(node) return #assert(node:inspect "clients") end,
  },
  {
    name = "past-restarts", size = 20, is_stored = true, create = ignore, count = count_round,
    age = function(cluster, size)
      for i = 1, size do
        cluster:stop(i % 3 + 1)
        cluster:start(i % 3 + 1)
        cluster:ask(i % 3 + 1, "call", "spec.sizes.rows", "past-restarts", "add_round")
      end
    end,
    add_round = function(node) assert(durable(node, "rounds"):incr "count") end,
  },
  {
    name = "past-restores", size = 10, is_stored = true, create = ignore, count = count_round,
    age = function(cluster, size)
      for _ = 1, size do
        cluster:ask(1, "call", "spec.sizes.rows", "past-restarts", "add_round")
        cluster:restore()
      end
    end,
  },
}
