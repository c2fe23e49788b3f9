-- Tests the septum and stream connectors on an embedded node.

local conformance <const> = require "mycorrizal.workflow.conformance"
local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local lag <const> = require "spec.support.lag"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

describe("in a workflow,", function()
  local folder, node

  before_each(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
  end)
  after_each(function()
    node:close()
    helper.remove(folder)
  end)

  local function check(found)
    local wrong = {}
    for _, each in ipairs(found) do
      if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
    end
    assert.same({}, wrong)
  end

  local number = 0
  local function new_name()
    number = number + 1
    return "made" .. number
  end

  local function new_stream()
    local stream <const> = assert(node.cytoplasm:stream(new_name(), {}))
    return {
      side = require("connectors.stream").source, options = { stream = stream.name }, context = { node = node },
      has = { '"large":7300000000000000123', '"price":1.10' }, many = 40000,
      feed = function(first, last)
        for from = first, last, 1000 do
          local messages = {}
          for id = from, math.min(last, from + 999) do
            messages[#messages + 1] = { "a", ('{"id":%d,"large":7300000000000000123,"price":1.10}'):format(id) }
          end
          assert(stream:publish_many(messages))
        end
      end,
    }
  end

  it("the stream source passes the connector conformance suite", function() check(conformance.source(new_stream)) end)

  it("the stream source reports its backlog", function() lag(new_stream()) end)

  describe("the stream source, with injected errors,", function()
    local place, handle

    before_each(function()
      place = new_stream()
      handle = assert(place.side.open(place.options, {
        node = node, engine = record.engine(), positions = {}, stops = {}, batch_size = 65536, name = "w", step = "in",
        log = function() end,
      }))
      assert.equal(0, assert(place.side.read(handle)):count()) -- The first batch has only the initial position.
    end)
    after_each(function() place.side.close(handle) end)

    -- Makes one call of a method of handle[field] fail. All other calls reach the real object.
    local function fail_call(field, method, failing)
      local real <const>, calls = handle[field], 0
      handle[field] = setmetatable({}, { __index = function(_, name)
        return function(_, ...)
          if name == method then calls = calls + 1 end
          if name == method and calls == failing then return nil, "injected failure", "ENOTCONN" end
          return real[name](real, ...)
        end
      end })
    end

    for _, fault in ipairs { { "stream", "read", 2 }, { "parser", "parse", 1 } } do
      it(("skips no message when %s:%s() fails"):format(fault[1], fault[2]), function()
        fail_call(table.unpack(fault))
        local ids <const> = {}
        for id = 1, 2 do
          place.feed(id, id)
          local batch <const>, message = place.side.read(handle)
          if batch then
            for row in batch:rows() do ids[#ids + 1] = row.id end
          else
            assert.equal("injected failure", message)
          end
        end
        assert.same({ 1, 2 }, ids)
      end)
    end

    it("retries a failed commit of its offset without waiting for another message", function()
      fail_call("stream", "reached", 1)
      place.feed(1, 1)
      local _, part, position = assert(place.side.read(handle))
      place.side.settled(handle, part, position)
      helper.wait_until("the report has failed", 20, function() return not handle.commit_task end)
      local reading <const> = task.start(place.side.read, handle)
      local _ <close> = setmetatable({}, { __close = function() reading:cancel() end })
      local stream <const> = assert(node.cytoplasm:stream(place.options.stream))
      helper.wait_until("the stream has the position", 20, function()
        local reader <const> = assert(stream:info())[1].groups[1]
        return reader and reader.floor == 1
      end)
    end)
  end)

  it("the septum source passes the connector conformance suite", function()
    check(conformance.source(function()
      local septum <const> = assert(node.mycel:septum(new_name(), { kind = "durable", hyphae = 1 }))
      return {
        side = require("connectors.septum").source, options = { septum = septum.name }, context = { node = node },
        has = { '"large":7300000000000000123', '"price":1.10' }, many = 20000, forgets = true,
        -- Skips the check of appended input, because a key that is written during the scan may be repeated.
        finish = function() end,
        feed = function(first, last)
          for from = first, last, 1000 do
            local items = {}
            for id = from, math.min(last, from + 999) do
              items[("%09d"):format(id)] = ('{"id":%d,"large":7300000000000000123,"price":1.10}'):format(id)
            end
            assert(septum:put_many(items))
          end
        end,
      }
    end))
  end)

  it("the septum source reports the keys that have changed since its last run", function()
    local septum <const> = assert(node.mycel:septum("users", { kind = "durable" }))
    assert(septum:put_many { ada = { name = "Ada" }, bo = { name = "Bo" }, eve = 7 })
    local position, got = nil, {}
    -- Reads until the latest value of each key equals `wanted`.
    local function read(wanted)
      local context <const> = {
        node = node, engine = record.engine(), positions = { septum = position }, stops = {}, batch_size = 65536,
        log = function() end,
      }
      local side <const> = require("connectors.septum").source
      local handle <const> = assert(side.open({ septum = "users", prefix = "", key = "id", deleted = "gone" }, context))
      helper.wait_until("what is wanted", 20, function()
        local batch, _, to = assert(side.read(handle))
        for row in batch:rows() do got[row.id] = row end
        position = to
        return json.encode(got) == json.encode(wanted)
      end)
      assert.equal(0, side.lag(handle))
      side.close(handle)
    end
    read { ada = { id = "ada", name = "Ada" }, bo = { id = "bo", name = "Bo" }, eve = { id = "eve", value = 7 } }
    got = {}
    assert(septum:del "ada")
    assert(septum:put("bo", { name = "Bob" }))
    read { ada = { id = "ada", gone = true }, bo = { id = "bo", name = "Bob" } }
  end)

  it("the septum destination stores the last record of each key, and rejects a record without a key", function()
    local options = { septum = "orders", key = "id", prefix = "o:" }
    local destination = assert(connector.destination("septum", options, { node = node }))
    assert(destination:write([[
{"id":1,"cents":5}
{"id":2,"price":0.10,"big":1234567890123456789012}
{"id":1,"cents":7}
]]))
    local septum = assert(node.mycel:septum("orders"))
    assert.same({ id = 1, cents = 7 }, septum:get("o:1"))
    assert.same({ id = 2, price = 0.1, big = "1234567890123456789012" }, septum:get("o:2"))
    local done, message, code = destination:write({ { id = 3 }, { name = "x" } })
    assert.same({ nil, "ERANGE" }, { done, code })
    assert.matches("record 2 .* key field id is missing", message)
    assert.is_nil(septum:get("o:3"))
  end)

  it("the septum and stream destinations write to an existing septum or stream with non-default options", function()
    assert(node.mycel:septum("few", { kind = "durable", hyphae = 2 }))
    assert(node.cytoplasm:stream("wide", { partitions = 3 }))
    local septum = assert(connector.destination("septum", { septum = "few", key = "id" }, { node = node }))
    assert(septum:write '{"id":1}\n')
    assert.same({ id = 1 }, node.mycel:septum("few"):get "1")
    local stream = assert(connector.destination("stream", { stream = "wide", key = "id" }, { node = node }))
    assert(stream:write({ { id = 1 }, { id = 2 } }, 0, 2))
    local count = 0
    for _, part in ipairs(node.cytoplasm:stream("wide"):info()) do count = count + part.last end
    assert.equal(2, count)
  end)

  it("the septum destination rejects a write with EFENCED after a newer writer has taken over", function()
    local options = { septum = "orders", key = "id", as = "json" }
    local old = assert(connector.destination("septum", options, { node = node }))
    assert(old:write('{"id":1,"price":1.10}\n'))
    assert(connector.destination("septum", options, { node = node, epoch = 2 })):write('{"id":1,"price":1.20}\n')
    assert.equal("EFENCED", select(3, old:write('{"id":1,"price":1.30}\n')))
    assert.equal('{"id":1,"price":1.20}', node.mycel:septum("orders"):get("1"))
  end)

  it("the stream destination stores each record once if some are resent after a crash", function()
    local options = { stream = "orders", key = "id" }
    local first, place = connector.destination("stream", options, { node = node })
    place = json.decode(json.encode(place)) -- The destination's state is stored as JSON.
    assert(first:write({ { id = 1 }, { id = 2 } }, 0, 2))
    assert(first:write({ { id = 3 } }, 2, 3))
    -- No position has been stored, and this time all records arrive in one batch.
    local second = assert(connector.destination("stream", options, { node = node, place = place, epoch = 2 }))
    assert(second:write({ { id = 1 }, { id = 2 }, { id = 3 }, { id = 4 } }, 0, 4))
    local stored = json.decode(json.encode(second.side.flush(second.handle)))
    assert(second:write({ { id = 5 } }, 4, 5))
    local third = assert(connector.destination("stream", options, { node = node, place = stored, epoch = 3 }))
    assert(third:write({ { id = 5 }, { id = 6 } }, 4, 6))
    assert.equal("EFENCED", select(3, first:write({ { id = 4 }, { id = 5 }, { id = 6 }, { id = 7 } }, 3, 7)))
    local ids = {}
    for i, msg in ipairs(node.cytoplasm:stream("orders"):read()) do ids[i] = msg.data.id end
    assert.same({ 1, 2, 3, 4, 5, 6 }, ids)
  end)
end)
