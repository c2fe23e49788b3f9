-- A broker of Kafka for specs, as a program: one node, which keeps all in memory, with transactions as real ones have
-- them (librdkafka's own mock broker shows what was aborted, and lets in who was shut out). Clients are librdkafka's,
-- in the connector and in kcat: https://kafka.apache.org/protocol.html
--
--     mycorrizal lua spec/support/kafka_broker.lua HOST:PORT [CERTIFICATE KEY [USER PASSWORD]]
--
-- Each line on its stdin is a command (COMMANDS), and answered by "ok".

package.path = "./?.lua;" .. package.path

local inputs <const> = require "mycorrizal.io.stdin"
local logs <const> = require "spec.support.kafka_log"
local secured <const> = require "mycorrizal.io.tls"
local streams <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local ADDRESS <const>, CERTIFICATE <const>, KEY <const>, USER <const>, PASSWORD <const> = ...
local HOST <const>, PORT <const> = ADDRESS:match "^(.*):(%d+)$"
local ERRORS <const> = logs.ERRORS

local topics <const> = {}    ---@type table<string, table<integer, spec.kafka.partition>> from 0 on
local producers <const> = {} ---@type table<string, spec.kafka.producer> by transactional id
local policies <const> = {}  ---@type table<string, string> what becomes of a topic's old messages
local groups <const> = {}    ---@type table<string, table<string, { offset: integer, metadata: string }>>
local connections <const> = {}
local waiting = {}           ---@type table<fun(), true> who waits for messages
local last_id, largest, loses, is_generous, is_full = 0, math.maxinteger, nil, false, false

-- ── Reading and writing ──

local Reader <const> = {}
Reader.__index = Reader

function Reader:get(format)
  local values <const> = table.pack(format:unpack(self.bytes, self.at))
  self.at = values[values.n]
  return table.unpack(values, 1, values.n - 1)
end

function Reader:text(size_format)
  local size <const> = self:get(size_format or ">i2")
  if size < 0 then return nil end
  self.at = self.at + size
  return self.bytes:sub(self.at - size, self.at - 1)
end

function Reader:list(read)
  local list, count = {}, self:get ">i4"
  for i = 1, count do list[i] = read(self) end
  return list, count
end

local function text(value) return value and (">s2"):pack(value) or (">i2"):pack(-1) end

local function list(items, write)
  local out <const> = { (">i4"):pack(#items) }
  for i, item in ipairs(items) do out[i + 1] = write(item) end
  return table.concat(out)
end

-- Topics with partitions, and an answer for each: on_part(partition, topic, number, request)
local function each_part(request, on_part)
  return list(request:list(function(self)
    local name <const> = self:text()
    return text(name) .. list(self:list(function()
      local number <const> = self:get ">i4"
      return on_part((topics[name] or {})[number], name, number, self)
    end), function(part) return part end)
  end), function(topic) return topic end)
end

local function wake()
  local woken <const> = waiting
  waiting = {}
  for callback in pairs(woken) do callback(true) end
end

-- ── Requests, in their oldest version that has transactions ──

local function make_topic(name, count)
  topics[name] = {}
  for number = 0, count - 1 do topics[name][number] = logs.partition() end
end

local function find_producer(id, number, epoch)
  local producer <const> = producers[id]
  if not producer or producer.id ~= number or producer.epoch ~= epoch then return nil, ERRORS.OLD_EPOCH end
  return producer
end

local requests <const> = {}

requests[0] = { name = "produce", version = 3, answer = function(request)
  local id <const> = request:text()
  request:get ">i2i4"
  local answer <const> = each_part(request, function(part, _, number)
    local bytes <const> = request:text ">i4"
    local base, wrong
    if not part then wrong = ERRORS.NO_TOPIC
    elseif is_full then wrong = ERRORS.STORAGE
    elseif #bytes > largest then wrong = ERRORS.TOO_LARGE
    else base, wrong = logs.append(part, bytes, id and producers[id]) end
    return (">i4i2i8i8"):pack(number, wrong or 0, base or -1, -1)
  end)
  wake()
  return answer .. (">i4"):pack(0)
end }

local function fetch(request)
  local _, _, _, most, is_committed = request:get ">i4i4i4i4i1"
  local has_some, sum = false, 0
  local answer <const> = each_part(request, function(part, _, number)
    local from <const>, size <const> = request:get ">i8i4"
    if not part then return (">i4i2i8i8i4i4"):pack(number, ERRORS.NO_TOPIC, -1, -1, -1, 0) end
    local stable <const> = logs.stable(part)
    if from < part.first or from > part.next then
      has_some = true
      return (">i4i2i8i8i4i4"):pack(number, ERRORS.OUT_OF_RANGE, part.next, stable, -1, 0)
    end
    local bytes, aborted = logs.read(part, from, is_committed == 1 and stable or part.next, math.min(size, most - sum))
    has_some, sum = has_some or #bytes > 0, sum + #bytes
    return (">i4i2i8i8"):pack(number, 0, part.next, stable)
      .. list(aborted, function(each) return (">i8i8"):pack(each.producer, each.first) end) .. (">s4"):pack(bytes)
  end)
  return (">i4"):pack(0) .. answer, has_some
end

requests[1] = { name = "fetch", version = 4, answer = function(request)
  local begin <const>, patience <const> = request.at, (">i4"):unpack(request.bytes, request.at + 4)
  local answer, has_some = fetch(request)
  local until_ms <const> = patience / 1000
  if not has_some and until_ms > 0 then
    task.deadline(until_ms, function()
      while not has_some do
        task.await(function(callback)
          waiting[callback] = true
          return true
        end)
        request.at = begin
        answer, has_some = fetch(request)
      end
      return true
    end)
  end
  return answer
end }

requests[2] = { name = "offsets", version = 2, answer = function(request)
  local _, is_committed = request:get ">i4i1"
  return (">i4"):pack(0) .. each_part(request, function(part, _, number)
    local time <const> = request:get ">i8"
    if not part then return (">i4i2i8i8"):pack(number, ERRORS.NO_TOPIC, -1, -1) end
    local offset = time == -2 and part.first or time == -1 and (is_committed == 1 and logs.stable(part) or part.next)
    return (">i4i2i8i8"):pack(number, 0, -1, offset or logs.since(part, time))
  end)
end }

requests[3] = { name = "metadata", version = 1, answer = function(request)
  local names, count = request:list(Reader.text)
  if count < 0 then
    for name in pairs(topics) do names[#names + 1] = name end
  end
  for _, name in ipairs(is_generous and names or {}) do
    if not topics[name] then make_topic(name, 1) end
  end
  return (">i4i4s2i4i2i4"):pack(1, 1, HOST, PORT, -1, 1) .. list(names, function(name)
    local parts = {}
    for number in pairs(topics[name] or {}) do parts[#parts + 1] = number end
    table.sort(parts)
    return (">i2s2i1"):pack(topics[name] and 0 or ERRORS.NO_TOPIC, name, 0) .. list(parts, function(number)
      return (">i2i4i4i4i4i4i4"):pack(0, number, 1, 1, 1, 1, 1)
    end)
  end)
end }

requests[8] = { name = "commit offsets", version = 2, answer = function(request)
  local group <const> = request:text()
  request:get ">i4"
  request:text()
  request:get ">i8"
  groups[group] = groups[group] or {}
  return each_part(request, function(_, name, number)
    groups[group][("%s/%d"):format(name, number)] = { offset = request:get ">i8", metadata = request:text() or "" }
    return (">i4i2"):pack(number, 0)
  end)
end }

requests[9] = { name = "committed offsets", version = 1, answer = function(request)
  local group <const> = groups[request:text()] or {}
  return each_part(request, function(_, name, number)
    local found <const> = group[("%s/%d"):format(name, number)] or { offset = -1, metadata = "" }
    return (">i4i8s2i2"):pack(number, found.offset, found.metadata, 0)
  end)
end }

requests[10] = { name = "coordinator", from = 0, version = 1, answer = function(_, _, version)
  local place <const> = (">i4s2i4"):pack(1, HOST, PORT)
  return version == 0 and (">i2"):pack(0) .. place or (">i4i2i2"):pack(0, 0, -1) .. place
end }

requests[17] = { name = "mechanism", from = 0, version = 1, answer = function()
  return (">i2"):pack(0) .. list({ "PLAIN" }, text)
end }

requests[18] = { name = "versions", version = 0 }

requests[19] = { name = "make topics", version = 4, answer = function(request)
  return (">i4"):pack(0) .. list(request:list(function(self)
    local name <const>, count <const> = self:text(), self:get ">i4i2"
    self:list(function()
      self:get ">i4"
      self:list(function() return self:get ">i4" end)
    end)
    local settings <const> = {}
    self:list(function() settings[self:text()] = self:text() end)
    if topics[name] then return text(name) .. (">i2i2"):pack(ERRORS.EXISTS, -1) end
    make_topic(name, math.max(count, 1))
    policies[name] = settings["cleanup.policy"]
    return text(name) .. (">i2i2"):pack(0, -1)
  end), function(topic) return topic end)
end }

requests[22] = { name = "producer", from = 0, version = 1, answer = function(request)
  local id <const> = request:text()
  local producer = id and producers[id]
  if producer then
    logs.finish(producer, false)
    producer.epoch = producer.epoch + 1
  else
    last_id = last_id + 1
    producer = { id = last_id, epoch = 0, parts = {} }
    if id then producers[id] = producer end
  end
  wake()
  return (">i4i2i8i2"):pack(0, 0, producer.id, producer.epoch)
end }

requests[24] = { name = "add partitions", version = 0, answer = function(request)
  local producer, wrong = find_producer(request:text(), request:get ">i8i2")
  return (">i4"):pack(0) .. each_part(request, function(part, _, number)
    if producer and part then producer.parts[part] = true end
    return (">i4i2"):pack(number, wrong or not part and ERRORS.NO_TOPIC or 0)
  end)
end }

requests[26] = { name = "end", version = 1, answer = function(request)
  local producer <const>, wrong = find_producer(request:text(), request:get ">i8i2")
  if producer then logs.finish(producer, request:get ">i1" == 1) end
  wake()
  return (">i4i2"):pack(0, wrong or 0)
end }

requests[32] = { name = "settings", version = 0, answer = function(request)
  return (">i4"):pack(0) .. list(request:list(function(self)
    local kind <const>, name <const> = self:get ">i1", self:text()
    self:list(Reader.text)
    return (">i2i2i1s2i4s2s2i1i1i1"):pack(0, -1, kind, name, 1, "cleanup.policy", policies[name] or "delete", 0, 0, 0)
  end), function(topic) return topic end)
end }

requests[36] = { name = "password", version = 0, answer = function(request, connection)
  local is_right <const> = request:text ">i4" == ("\0%s\0%s"):format(USER, PASSWORD)
  connection.is_in = is_right
  return (">i2"):pack(is_right and 0 or 58) .. text(not is_right and "Authentication failed" or nil) .. (">i4"):pack(0)
end }

-- Newer clients ask in a version of which only the begin is known here: they ask again.
requests[18].answer = function(_, _, version)
  local keys <const> = {}
  for key in pairs(requests) do keys[#keys + 1] = key end
  return (">i2"):pack(version > 0 and 35 or 0) .. list(keys, function(key)
    return (">i2i2i2"):pack(key, requests[key].from or requests[key].version, requests[key].version)
  end)
end

-- ── Connections ──

local function serve(connection, stream)
  local rest = ""
  while true do
    while #rest < 4 or #rest < 4 + (">i4"):unpack(rest) do
      local bytes <const> = stream:read()
      if not bytes then return end
      rest = rest .. bytes
    end
    local size <const> = (">i4"):unpack(rest)
    local request <const> = setmetatable({ bytes = rest:sub(5, 4 + size), at = 1 }, Reader)
    rest = rest:sub(5 + size)
    local key <const>, version <const>, number <const> = request:get ">i2i2i4"
    request:text() -- who asks
    local way <const> = requests[key]
    if USER and not connection.is_in and key ~= 17 and key ~= 18 and key ~= 36 then return end
    local answer <const> = way.answer(request, connection, version)
    if loses == way.name then
      loses = nil
      return
    end
    if not stream:write((">s4"):pack((">i4"):pack(number) .. answer)) then return end
  end
end

local function accept(stream)
  local connection <const> = { stream = stream }
  connections[connection] = true
  task.start(function()
    local other = stream
    if CERTIFICATE then other = secured.accept(stream, { certificate = CERTIFICATE, key = KEY }) end
    if other then serve(connection, other) end
    stream:close()
    connections[connection] = nil
  end)
end

local listener = assert(streams.listen(ADDRESS, accept))

-- ── Commands ──

local commands <const> = {}

function commands.topic(name, count) make_topic(name, tonumber(count)) end

function commands.auto() is_generous = true end -- topics are made when they are asked for

function commands.more(name, count)
  for number = #topics[name] + 1, tonumber(count) - 1 do topics[name][number] = logs.partition() end
end

function commands.trim(name, number, offset) logs.trim(topics[name][tonumber(number)], tonumber(offset)) end

function commands.largest(size) largest = tonumber(size) end

function commands.disk(state) is_full = state == "full" end

function commands.lose(name) loses = name end

function commands.away()
  listener:close()
  for connection in pairs(connections) do connection.stream:close() end
end

function commands.back() listener = assert(streams.listen(ADDRESS, accept)) end

print "ok"
io.stdout:flush()
local input <const>, line = inputs.open(), ""
while true do
  local bytes <const> = input:read()
  if not bytes or bytes == "" then break end
  line = line .. bytes
  for command, rest in line:gmatch "(%a+) ?([^\n]*)\n" do
    local words <const> = {}
    for word in rest:gmatch "%S+" do words[#words + 1] = word end
    commands[command](table.unpack(words))
    print "ok"
    io.stdout:flush()
  end
  line = line:match "[^\n]*$"
end
commands.away()
os.exit(0)
