-- A script in the measured node. It fills the node with data, and runs the steps of lua.txt in the node's Lua state.
-- It reads one step per line from a socket, and replies with an empty line or an error message.

local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local BATCH <const> = 1000

-- The variables of the steps. Each has the name of its class in the Lua API reference.
local scope <const> = setmetatable({ task = task }, { __index = _G })
local variables = scope

--- Raises an error if a call failed.
function scope.check(result, message, ...)
  if result == nil and type(message) == "string" then error(message, 0) end
  return result, message, ...
end

function scope.ignore() end

local received, on_received = {}, nil

--- A handler whose argument wait() returns.
function scope.notify(value)
  received[#received + 1] = value
  if on_received then on_received(true) end
end

function scope.wait()
  if not received[1] then
    task.await(function(callback)
      on_received = callback
      return true
    end)
    on_received = nil
  end
  local first <const> = received[1]
  received = {}
  return first
end

--- Reads an iterator to its end.
function scope.drain(...)
  for _ in ... do scope.ignore() end
end

--- Discards the variables that the previous measurement assigned.
function scope.reset() variables = setmetatable({}, { __index = scope }) end

local function in_batches(count, item, store)
  for first = 1, count, BATCH do
    local items <const> = {}
    for i = first, math.min(count, first + BATCH - 1) do items[#items + 1] = item(i) end
    assert(store(items))
  end
end

local function concurrently(count, call)
  in_batches(count, function(i) return task.spawn(function() assert(call(i)) end) end, function(tasks)
    for _, started in ipairs(tasks) do started:join() end
    return true
  end)
end

--- Calls `call` with each number from `first` to `last`, `width` of them concurrently.
function scope.each(first, last, width, call)
  local tasks <const>, failure = {}, nil
  local function run(start)
    for i = start, last, width do
      local is_ok <const>, message <const> = pcall(function() scope.check(call(i)) end)
      if not is_ok then failure = failure or message end
      if failure then return end
    end
  end
  for start = first, math.min(last, first + width - 1) do tasks[#tasks + 1] = task.spawn(run, start) end
  for _, started in ipairs(tasks) do started:join() end
  if failure then error(failure, 0) end
end

--- Stores the keys k1 to kSIZE. Every second key has a TTL.
function scope.fill_septum(septum, size)
  in_batches(size, function(i) return { "k" .. i, "1", i % 2 == 1 and 86400000 + i or nil } end,
    function(items) return septum:put_many(items) end)
  return septum
end

--- Appends one message for each of the subjects PREFIX.1.new to PREFIX.SIZE.new.
function scope.fill_stream(stream, prefix, size)
  in_batches(size, function(i) return { ("%s.%d.new"):format(prefix, i), "1" } end,
    function(messages) return stream:publish_many(messages) end)
  return stream
end

local function fill_keys(size)
  local septum <const> = assert(scope.mycel:septum("data", { kind = "durable", hyphae = 4, types = "yes" }))
  scope.septum = scope.fill_septum(septum, size)
  scope.cache = scope.fill_septum(assert(scope.mycel:septum("cache", { hyphae = 1, entries = size })), size)
  assert(septum:put_many { few1 = "1", few2 = "1" })
  local fields <const>, members <const>, scored <const> = {}, {}, {}
  for i = 1, size do fields["k" .. i], members[i], scored[i] = "1", "k" .. i, { "k" .. i, i } end
  for kind, items in pairs { hash = fields, list = members, set = members, sorted = scored } do
    assert(septum:put_collection(kind, kind, items))
    scope[kind] = septum[kind](septum, kind)
  end
  scope.container = scope.hash
  scope.entries = assert(scope.mycel:septum "redis0"):entries "stream"
end

local function fill_messages(size)
  local stream <const> = scope.fill_stream(assert(scope.cytoplasm:stream "orders"), "orders", size)
  scope.stream = stream
  scope.queue = scope.fill_stream(assert(scope.cytoplasm:stream("queue", { keep = "queue" })), "queue", size)
  scope.deduplicated = assert(scope.cytoplasm:stream("deduplicated", { dedupe = "1h" }))
  concurrently(size // 2, function(i) return scope.deduplicated:publish("d", "1", { id = "i" .. i }) end)
  scope.bucket = assert(scope.cytoplasm:stream "KV_bucket")
  assert(scope.cytoplasm:stream("dead", {}))
  scope.OPEN = { from = "start", ack = "1h", in_flight = 65536, pending = 65536 }
  scope.consumer = assert(stream:consume("open", scope.OPEN))
  scope.queue_consumer = assert(scope.queue:consume("open", scope.OPEN))
  for _, consumer in ipairs { scope.consumer, scope.queue_consumer } do
    local open = 0
    while open < size do open = open + #assert(consumer:fetch(BATCH, { wait = "1m" })) end
  end
  scope.echo = assert(scope.cytoplasm:subscribe("echo", function(message) return message.data end))
end

local function fill_jobs(size)
  local jobs <const>, cytoplasm <const> = scope.jobs, scope.cytoplasm
  concurrently(size, function() return jobs:push("mail", "1") end)
  assert(jobs:push("few", "1"))
  concurrently(size // 10, function() return cytoplasm:publish_delayed("later", "1", { delay = "1d" }) end)
  concurrently(size // 100, function(i) return cytoplasm:cron("s" .. i, "0 * * * *", "later") end)
end

function scope.fill(size)
  local file <close> = assert(io.open "scripts/bench/cost.d/keep.lua")
  scope.POLICY = file:read "a"
  assert(scope.nodosum:apply_policy("processor", "keep", scope.POLICY))
  fill_keys(size)
  fill_messages(size)
  fill_jobs(size)
end

--- Writes `messages` messages of `size` bytes to each of `count` new streams, in turn.
function scope.write_in_turn(count, messages, size)
  local streams <const> = {}
  scope.each(1, count, 50, function(i) streams[i] = assert(scope.cytoplasm:stream("s" .. i, {})) end)
  for number = 1, messages do
    scope.each(1, count, 2000000 // size, function(i) -- 2 MB are in flight.
      return streams[i]:publish("m", ("%10d%10d"):format(i, number):rep(size // 20))
    end)
  end
end

--- Checks that the streams have what write_in_turn() has written, and accept another message.
function scope.verify_streams(count, messages, size)
  scope.each(1, count, 10, function(i)
    local stream <const>, number = assert(scope.cytoplasm:stream("s" .. i)), 0
    while number < messages do
      local page <const> = assert(stream:read { from = number + 1, count = messages - number })
      assert(page[1], "a message is missing")
      for _, message in ipairs(page) do
        number = number + 1
        assert(message.data == ("%10d%10d"):format(i, number):rep(size // 20), "a message differs")
      end
    end
    return stream:publish("m", "1")
  end)
end

-- A step is an expression, or an assignment of one.
local function run(step)
  local target <const>, expression <const> = step:match "^([%w_]+ = )(.*)"
  assert(load(("%scheck(%s)"):format(target or "", expression or step), "=step", "t", variables))()
end

local function serve(stream)
  local step = ""
  for bytes in stream.read, stream do
    step = step .. bytes
    if step:sub(-1) == "\n" then
      local is_ok <const>, failure <const> = pcall(run, step)
      step = ""
      assert(stream:send((is_ok and "" or tostring(failure):gsub("\n", " ")) .. "\n"))
    end
  end
end

return {
  start = function(node, options)
    scope.node = node
    for name in ("mycel cytoplasm nodosum hypha jobs"):gmatch "%S+" do scope[name] = node[name] end
    local listener <const> =
      assert(socket.listen(options.listen, function(stream) task.start(serve, stream) end))
    return { stop = function() listener:close() end }
  end,
  options = { listen = { type = "string", default = "", doc = "The address on which the script receives steps." } },
}
