-- Injects faults that `pulse doctor` must diagnose: outboxes, delayed messages and consumer groups that are stuck.

local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"

local pulse <const> = matrix.pulse

local function backlog(cluster)
  local sum = 0
  for _, name in ipairs(cluster.names) do
    sum = sum + tonumber(pulse(cluster, name, "metrics"):match "\nmycorrizal_outbox_backlog (%d+)")
  end
  return sum
end

describe("pulse doctor", function()
  it("diagnoses a transactional outbox that has filled up because its stream is full", function()
    matrix.run {
      name = "a stream that rejects an outbox",
      nodes = { "a" },
      prepare = function(cluster)
        pulse(cluster, "a", "-e", [[
          assert(node.mycel:septum("orders", { kind = "durable", hyphae = 1 }))
          assert(node.cytoplasm:stream("events", { subjects = { "paid" }, entries = 1, eviction = "none" }))
          assert(node.cytoplasm:publish("paid", 0))
        ]])
      end,
      inject = function(cluster)
        assert.matches("ENOSPC", pulse(cluster, "a", "-e", [[
          local function publish(tx) for i = 1, 1000 do tx:publish("paid", i) end end
          for _ = 1, 5 do assert(node.mycel:septum("orders"):transaction("k", publish)) end
          print(select(3, node.mycel:septum("orders"):transaction("k", publish, { timeout = "30s" })))
        ]]))
      end,
      code = "outbox_backlog",
      finding = "^orders: 5000 messages wait in the outbox for the stream events, .* transactions fail: .* is full",
      metric = { name = "mycorrizal_outbox_backlog" },
      repair = function(cluster, finding)
        assert.matches("5000", pulse(cluster, "a", "-e", (finding.advice:match "pulse %-e '(.*)'$")))
      end,
      verify = function(cluster)
        helper.wait_until("an empty backlog", 30, function() return backlog(cluster) == 0 end)
      end,
    }
  end)

  it("diagnoses a delayed message that is too large for its stream", function()
    matrix.run {
      name = "a stream that rejects a delayed message",
      nodes = { "a" },
      prepare = function(cluster)
        pulse(cluster, "a", "-e", [[assert(node.cytoplasm:stream("events", { subjects = "paid", message_size = 9 }))]])
      end,
      inject = function(cluster)
        pulse(cluster, "a", "-e", [[assert(node.cytoplasm:publish("paid", ("x"):rep(99), { delay = "10ms" }))]])
      end,
      code = "delayed_rejected",
      metric = { name = "mycorrizal_timed_rejected" },
      repair = function(cluster) pulse(cluster, "a", "septum", "alter", "events", "message_size=1KiB") end,
      verify = function(cluster) assert.matches(("x"):rep(99), pulse(cluster, "a", "replay", "events")) end,
    }
  end)

  it("diagnoses delayed messages that wait for a stuck subscriber", function()
    local SCRIPT <const> = [[
      local task = require "mycorrizal.task"
      return { start = function(node)
        local options = { slow = "block", waiting = 1 }
        local stuck = assert(node.cytoplasm:subscribe("paid", function() task.sleep "1h" end, options))
        assert(node.cytoplasm:subscribe("stop", function() stuck:close() end))
        return { stop = function() end }
      end }
    ]]
    matrix.run {
      name = "a subscriber that blocks delayed messages",
      nodes = { "a" },
      start = function(cluster)
        cluster:start({ "a" }, { args = { "--script", helper.write(cluster.folder .. "/stuck.lua", SCRIPT) } })
      end,
      inject = function(cluster)
        pulse(cluster, "a", "-e", [[for i = 1, 99 do assert(node.cytoplasm:publish("paid", i, { delay = "1ms" })) end]])
      end,
      code = "delayed_rejected",
      finding = "a subscriber with slow=block is stuck",
      metric = { name = "mycorrizal_timed_rejected" },
      repair = function(cluster) pulse(cluster, "a", "-e", [[assert(node.cytoplasm:publish("stop", true))]]) end,
    }
  end)

  it("diagnoses a message on which a consumer group keeps failing", function()
    local FETCH <const> = [[
      local options = { order = "all", backoff = "1ms", backoff_max = "1ms" }
      local consumer <close> = assert(node.cytoplasm:stream("events"):consume("billing", options))
      for _ = 1, %d do assert(consumer:fetch(1, { wait = "10s" }))[1]:%s() end
    ]]
    matrix.run {
      name = "a message that keeps failing",
      nodes = { "a" },
      inject = function(cluster)
        pulse(cluster, "a", "-e", [[assert(node.cytoplasm:stream("events", {}):publish("paid", 1))]])
        pulse(cluster, "a", "-e", FETCH:format(11, "nack"))
      end,
      code = "message_failing",
      finding = "^the consumer group billing of the stream events has failed 1%d times on offset 1 of partition 0$",
      metric = { name = "mycorrizal_stream_lag" },
      repair = function(cluster) pulse(cluster, "a", "-e", FETCH:format(1, "ack")) end,
    }
  end)

  it("reports a failed message that cannot be moved because the dead-letter stream is full", function()
    matrix.run {
      name = "a dead letter that cannot be moved",
      nodes = { "a" },
      inject = function(cluster)
        pulse(cluster, "a", "-e", [[
          assert(node.cytoplasm:stream("dead", { messages = 1, eviction = "none" }):publish("old", 1))
          local events = assert(node.cytoplasm:stream("events", {}))
          assert(events:publish("paid", 1))
          local consumer <close> = assert(events:consume("billing", { retries = 0, dead_letters = "dead" }))
          assert(consumer:fetch(1, { wait = "10s" }))[1]:nack()
        ]])
      end,
      code = "message_failing",
      finding = "^the consumer group billing of the stream events cannot move offset 1 of partition 0 to its dead",
      metric = { name = "mycorrizal_stream_lag" },
      repair = function(cluster) pulse(cluster, "a", "stream", "delete", "dead", "--yes") end,
    }
  end)
end)
