-- Tests the durable buffer for sources whose senders cannot wait, such as syslog. Buffered records survive a restart,
-- pass through the steps, and are removed once all destinations have them. A full buffer rejects new records.

local conformance <const> = require "mycorrizal.workflow.conformance"
local helper <const> = require "spec.support.helper"
local intake <const> = require "mycorrizal.workflow.engine.source_buffer"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

describe("the durable input buffer of a listening source", function()
  local folder, node, ears -- `ears` is the context of the latest call to the connector's listen().

  local side <const> = intake.wrap_source {
    listen = function(_, context)
      ears = context
      return context
    end,
    close = function() ears = nil end,
  }

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, {})
  end)
  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function lines(first, last)
    local list = {}
    for id = first, last do list[#list + 1] = ('{"id":%d,"large":7300000000000000123}\n'):format(id) end
    return table.concat(list), last - first + 1
  end

  local count = 0
  local function new_context(more)
    count = count + 1
    local context = {
      engine = record.engine(), node = node, name = "w" .. count, step = "ear", once = false, dry = false,
      positions = {}, stops = {}, batch_size = 1 << 16, log = function() end,
    }
    for name, value in pairs(more or {}) do context[name] = value end
    return context
  end

  local function open(context, buffer)
    return assert(side.open({ buffer = buffer or 64 << 20 }, context))
  end

  local function ids(batch)
    local out = {}
    for row in batch:rows() do out[#out + 1] = row.id end
    return out
  end

  it("passes the connector conformance suite", function()
    local wrong = {}
    for _, each in ipairs(conformance.source(function()
      count = count + 1
      local options <const>, context <const> = { buffer = 64 << 20 }, new_context()
      return {
        -- Turns off discarding, because some checks read acknowledged records again.
        side = setmetatable({ settled = false }, { __index = side }), options = options,
        context = { node = node, name = context.name, step = context.step }, has = { '"large":7300000000000000123' },
        feed = function(first, last)
          local own = not ears and open(context)
          local at_once = math.max((last - first) // 30, 1)
          for at = first, last, at_once do assert(ears.keep(lines(at, math.min(at + at_once - 1, last)))) end
          if own then side.close(own) end
        end,
        feed_wrong = function()
          local own = not ears and open(context)
          assert(ears.keep('{"id":,}\n', 1))
          if own then side.close(own) end
        end,
      }
    end)) do
      if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
    end
    assert.same({}, wrong)
  end)

  it("discards only the records that all destinations have stored", function()
    local context = new_context()
    local handle = open(context)
    for i = 1, 5 do assert(ears.keep(lines(i, i))) end
    context.positions.buffer = { offset = 4 }
    side.settled(handle, "buffer", { offset = 4 })
    local stream = assert(node.cytoplasm:stream(("workflow:%s:ear"):format(context.name)))
    helper.wait_until("three messages to go", 10, function() return assert(stream:info())[1].first == 4 end)
    side.close(handle)
    handle = open(context)
    local batch, part, to = side.read(handle)
    assert.same({ { 4, 5 }, "buffer", { offset = 6 } }, { ids(batch), part, to })
    side.close(handle)
  end)

  it("rejects records when it is full, and accepts them again when there is space", function()
    local handle = open(new_context(), 1 << 20)
    local bytes <const> = ('{"text":"%s"}'):format(("x"):rep(99000))
    local kept, refusal = 0, nil
    repeat
      local done, message, code = ears.keep(bytes, 1)
      if done then kept = kept + 1 else refusal = { code, message } end
    until refusal or kept > 100
    assert.equal("EFULL", refusal[1])
    assert.truthy(refusal[2]:find("is full and rejects", 1, true))
    assert.is_true(kept >= 10 and kept <= 12, kept .. " were kept")
    local _, part, to = side.read(handle)
    side.settled(handle, part, to)
    helper.wait_until("room", 10, function() return ears.keep(bytes, 1) end)
    side.close(handle)
  end)

  it("batches the writes of concurrent senders", function()
    local context = new_context()
    local handle, senders = open(context), {}
    for i = 1, 1000 do senders[i] = task.spawn(function() return assert(ears.keep(lines(i, i))) end) end
    for _, sender in ipairs(senders) do assert.is_true(sender:join()) end
    local found = assert(node.cytoplasm:stream(("workflow:%s:ear"):format(context.name))):info()
    assert.is_true(found[1].last < 20, found[1].last .. " messages")
    side.close(handle)
  end)

  it("shows incoming records in a dry run, and stores nothing", function()
    local handle = open(new_context { dry = true, once = true })
    local sender = task.spawn(function() return ears.keep(lines(1, 2)) end)
    assert.same({ 1, 2 }, ids((side.read(handle))))
    assert.equal("EFULL", select(3, sender:join()))
    side.close(handle)
  end)

  it("splits a large input into several stream messages, at record boundaries", function()
    local context = new_context()
    local handle = open(context)
    assert(ears.keep(lines(1, 100000)))
    local found = assert(node.cytoplasm:stream(("workflow:%s:ear"):format(context.name))):info()
    assert.is_true(found[1].last > 50, found[1].last .. " messages")
    local seen = 0
    while seen < 100000 do
      for row in (side.read(handle)):rows() do
        assert.equal(seen + 1, row.id)
        seen = row.id
      end
    end
    side.close(handle)
  end)

  it("compresses its messages only after all nodes are upgraded, and reads both formats", function()
    local is_upgraded = false
    local cluster <const> = {
      cytoplasm = node.cytoplasm, mycel = node.mycel,
      inspect = function(_, what) return what == "features" and not is_upgraded and {} or node:inspect(what) end,
    }
    local context <const> = new_context { node = cluster }
    local handle <const>, last = open(context), 1000
    local stream <const> = assert(node.cytoplasm:stream(("workflow:%s:ear"):format(context.name)))
    local function newest()
      return assert(stream:read { from = assert(stream:info())[1].last, count = 1, bytes = true })[1]
    end
    assert(ears.keep(lines(1, last)))
    assert.same({ "records", (lines(1, last)) }, { newest().subject, newest().data })
    is_upgraded = true
    helper.wait_until("compression", 30, function()
      assert(ears.keep(lines(last + 1, last + 1000)))
      last = last + 1000
      return newest().subject == "records-zstd"
    end)
    local seen = 0
    while seen < last do
      for row in (side.read(handle)):rows() do
        assert.equal(seen + 1, row.id)
        seen = row.id
      end
    end
    assert(stream:publish_many({ { "records-zstd", newest().data:sub(1, -2) } }, { bytes = true }))
    for _ = 1, 2 do assert.matches("cannot read message %d+ of the source's buffer", (select(2, side.read(handle)))) end
    side.close(handle)
  end)

  it("logs how many records were dropped before they reached the buffer", function()
    local said = {}
    local handle = open(new_context {
      log = function(level, sentence)
        if level == "warn" then said[#said + 1] = sentence end
      end,
    })
    ears.lost(3)
    ears.lost(4)
    assert.same({ "3 records were lost before they reached the buffer (3 in total)" }, said)
    assert.equal(7, handle.lost)
    side.close(handle)
    assert.equal("4 records were lost before they reached the buffer (7 in total)", said[2])
  end)
end)
