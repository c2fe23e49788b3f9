-- Sustained writes to a bounded data set, through the Lua API. This file runs inside a node; see steady.lua.

local task <const> = require "mycorrizal.task"

local WRITERS <const>, BACKLOG <const> = 100, 1000

-- Each workload returns a function that makes one write, and one that stops the consumer and deletes the data.
-- The consumer calls `consumed` once for each write.
local workloads <const> = {}

function workloads.jobs(node, consumed, value)
  local worker <const> = assert(node.jobs:work("steady", { concurrency = 64 }, consumed))
  -- A job that was taken during a failover is handed out again only after its timeout.
  return function() return node.jobs:push("steady", value, { timeout = "10s" }) end, function() worker:stop() end
end

function workloads.delayed(node, consumed, value)
  local subscription <const> = assert(node.cytoplasm:subscribe("steady", consumed))
  local function write() return node.cytoplasm:publish("steady", value, { delay = "10ms" }) end
  return write, function() subscription:close() end
end

function workloads.streams(node, consumed, value, items)
  local stream <const> = assert(node.cytoplasm:stream("steady", { messages = items }))
  local consumer <const> = assert(stream:consume("group", {}, consumed))
  return function(number) return stream:publish("steady", value, { id = tostring(number) }) end, function()
    consumer:close()
    assert(node.cytoplasm:delete_stream("steady"))
  end
end

function workloads.watches(node, consumed, value, items)
  local septum <const> = assert(node.mycel:septum("steady", { kind = "durable" }))
  local watch <const> = assert(septum:watch("", consumed))
  return function(number) return septum:put(("%012d"):format(number % items), value) end, function()
    watch:close()
    assert(node.mycel:delete_septum("steady"))
  end
end

return function(node, name, items, size)
  local written, consumed = 0, 0
  local function consume() consumed = consumed + 1 end
  local write <const>, delete <const> = workloads[name](node, consume, ("x"):rep(size), items)

  local function write_until(last)
    while written < last do
      if written - consumed < BACKLOG then
        written = written + 1
        assert(write(written))
      else
        task.sleep "1ms"
      end
    end
    return true
  end

  local function run(count)
    local last <const>, writers <const> = written + count, {}
    for i = 1, WRITERS do writers[i] = task.spawn(write_until, last) end
    for _, writer in ipairs(writers) do assert(writer:join()) end
    while consumed < last do task.sleep "1ms" end
  end

  return { run = run, delete = delete }
end
