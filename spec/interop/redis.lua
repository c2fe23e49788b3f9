-- Real Redis clients and frameworks on three nodes, while the primary and then the client's node is killed.
-- Run it with `scripts/interop redis`.

local failover <const> = require "spec.support.redis_failover"
local helper <const> = require "spec.support.helper"

local SOURCES <const> = "spec/interop/redis/"
local BUILT <const> = "build/redis-clients/"

local function python(file) return { BUILT .. "python/bin/python", SOURCES .. file } end

local function java(class)
  return {
    "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", ("%sjava:%sjava/*"):format(BUILT, BUILT), class,
  }
end

local function writes(run) run:check_writes() end

local function jobs(run) run:check_jobs(0) end

-- BRPOP removes a job before the worker has it. As with Redis, each of the two kills can lose the reply in flight.
local function popped_jobs(run) run:check_jobs(2) end

local ALL <const>, UNSHARDED <const> = { "sentinel", "balancer", "cluster" }, { "sentinel", "balancer" }
-- The tags divide the clients among the groups of spec/module_groups.lua.
local CLIENTS <const> = {
  { "Celery #jobs", UNSHARDED, python "celery_jobs.py", popped_jobs },
  { "Sidekiq #jobs", UNSHARDED, { SOURCES .. "unpacked", "ruby", SOURCES .. "sidekiq_jobs.rb" }, popped_jobs },
  { "BullMQ #jobs", ALL, failover.node_program "failover_bullmq.js", jobs },
  { "Socket.IO #frameworks", UNSHARDED, failover.node_program "failover_socketio.js" },
  { "redis-py", ALL, python "redis_py.py", writes },
  { "go-redis", ALL, { BUILT .. "go-redis" }, writes },
  { "Jedis #java", ALL, java "JedisProgram", writes },
  { "Lettuce #java", ALL, java "LettuceProgram", writes },
  { "Redisson #frameworks", ALL, java "RedissonProgram", writes },
}

describe("through two node failures,", function()
  for _, client in ipairs(CLIENTS) do
    local name <const>, setups <const>, command <const>, check <const> = table.unpack(client)
    for _, setup in ipairs(setups) do
      -- With one shard, two nodes have no slots.
      for _, shards in ipairs(setup == "cluster" and { 1, 4 } or { 1 }) do
        it(("%s keeps working (%s, shards=%d)"):format(name, setup, shards), function()
          local run <close> = failover.new(setup, shards)
          run:exercise(command)
          if check then check(run) end
        end)
      end
    end
  end

  it("redis_exporter reports each node's state and the number of keys", function()
    local run <close> = failover.new "sentinel"
    local address <const> = failover.free_address()
    local exporter <const> = run:spawn { BUILT .. "redis_exporter", "-redis.addr=", "-web.listen-address=" .. address }

    local function check_metrics(keys)
      for name, target in pairs(run.addresses) do
        local expected <const> = name == run.killed and { "redis_up 0" } or {
          "redis_up 1", 'redis_exporter_last_scrape_error{err=""} 0', 'redis_db_keys{db="db0"} ' .. keys,
        }
        helper.wait_until("the metrics of node " .. name, 120, function()
          local page <const> = helper.run_program { "curl", "-s", ("%s/scrape?target=%s"):format(address, target) }
          for _, line in ipairs(expected) do
            if not page.out:find("\n" .. line .. "\n", 1, true) then return false, line .. "?\n" .. exporter.err end
          end
          return true
        end, "200ms")
      end
    end

    run:start(run.cluster.names)
    assert.equal("+OK", run:ask("mset", "x", 1, "y", 2))
    check_metrics(2)
    assert.not_matches("level=error", exporter.err:lower())
    run:kill(run:primary())
    check_metrics(2)
    run:start { run.killed }
    assert.equal("+OK", run:ask("set", "z", 3))
    check_metrics(3)
    run:kill(run:primary() == "a" and "b" or "a")
    check_metrics(3)
  end)
end)
