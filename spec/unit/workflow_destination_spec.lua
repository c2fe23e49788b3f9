-- Catches records of one source that are lost while a failed record of another source is retried, a checkpoint that
-- advances past records that the destination has not stored yet, and a position that a destination does not recognise.

local edges <const> = require "mycorrizal.workflow.engine.destination_writer"

local NO_RETRIES <const> = {
  retry = function(_, _, fn, ...) return fn(...) end,
  write = function(_, _, _, fn, ...) return fn(...) end,
}

describe("a workflow's destination writer", function()
  it("skips a retried batch that is addressed to another destination, but writes other batches", function()
    local came = {}
    local function write(_, _, at)
      came[#came + 1] = at.part
      return true
    end
    local run = { retrier = NO_RETRIES }
    local edge = edges.new(run, "out", { name = "out", side = { write = write } })
    local other = edges.new(run, "other", { name = "other", side = { write = write } })
    local batch = { count = function() return 1 end }
    local function keep() return true end
    assert.is_true(edge:write(batch, { part = "again", to = {}, identity = "a", only = { [other] = true } }, keep))
    assert.is_true(edge:write(batch, { part = "log", from = {}, to = {}, identity = "b" }, keep))
    assert.same({ "log" }, came)
  end)

  it("starts the next batch at the source position that the destination last stored", function()
    local from
    local function write(_, _, at)
      from = at.from
      return true
    end
    local run = { retrier = NO_RETRIES }
    local edge = edges.new(run, "out", { name = "out", side = { write = write } })
    edge.written.log = { offset = 5, size = 10 }
    local at = { part = "log", from = { offset = 5, size = 90 }, to = { offset = 9, size = 90 }, identity = "it" }
    assert.is_true(edge:write({ count = function() return 1 end }, at, function() return true end))
    assert.same({ offset = 5, size = 10 }, from)
  end)

  it("does not checkpoint records that the destination still buffers, until the final flush", function()
    local ends, stored = {}, {}
    local side = {
      write = function() return true end,
      flush = function(_, is_end)
        ends[#ends + 1] = is_end or false
        return { number = #ends }, #ends < 3 and { log = { offset = 5 }, new = {} } or {}
      end,
    }
    local run = {
      retrier = NO_RETRIES,
      store = { put = function(_, record)
        stored[#stored + 1] = record.positions
        return record
      end },
    }
    local edge = edges.new(run, "out", { name = "out", side = side })
    edge.record, edge.history = {}, { record = function() return true end }
    local function keep() return true end
    for _, part in ipairs { "log", "new", "other" } do
      local at = { part = part, from = { offset = 5 }, to = { offset = 9 }, identity = "it" }
      assert.is_true(edge:write({ count = function() return 1 end }, at, keep))
    end
    assert.is_true(edge:commit(false))
    assert.same({ log = { offset = 5 }, other = { offset = 9 } }, edge.durable)
    assert.is_true(edge:commit(true))
    assert.same({ false, false, true }, ends)
    assert.same({ log = { offset = 9 }, new = { offset = 9 }, other = { offset = 9 } }, stored[3])
  end)
end)
