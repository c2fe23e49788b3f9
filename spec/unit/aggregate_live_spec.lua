-- Tests the `aggregate` step on a live input. Catches time windows that close early because of an outage, or because a
-- record has a wrong timestamp.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local aggregate <const> = require "transforms.aggregate"
local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local helper <const> = require "spec.support.helper"
local loop <const> = require "mycorrizal.io.loop"
local record <const> = require "mycorrizal.record"
local stall_detector <const> = require "mycorrizal.workflow.engine.stall_detector"

local destination <const> = aggregate.gathers.destination
local NOW <const>, YEAR <const> = 1700000000, 365 * 86400

describe("the aggregate step on a live input", function()
  local now_ms <const>, wall_ms <const> = loop.now_ms, loop.wall_ms
  local clock_ms, folder, calls, handle
  local step <const> = { name = "aggregate", after = { { name = "filter", after = { { name = "s3", after = {} } } } } }

  before_each(function()
    clock_ms, folder, calls = 0, helper.new_folder(), stall_detector.new()
    loop.now_ms, loop.wall_ms = function() return clock_ms end, function() return NOW * 1000 + clock_ms end
    local run <const> = { retrier = { progress = calls }, sources = {} }
    handle = assert(destination.open({ every = 10, late = 0, time = "t", groups = 10, fields = { n = "count()" } }, {
      folder = folder, lag = function() end, backlog = function() return aggregating_step.backlog(run, step) end,
      is_input_failing = function() return aggregating_step.is_input_failing(run, step) end,
    }))
  end)
  after_each(function()
    loop.now_ms, loop.wall_ms = now_ms, wall_ms
    helper.remove(folder)
  end)

  -- Writes a batch of records with these times, and returns the failures.
  local function write(...)
    local engine <const> = record.engine()
    local batch <const> = engine:batch()
    assert(batch:fill(('{"t":%d}\n'):rep(select("#", ...)):format(...)))
    assert(assert(engine:parser "jsonl"):parse(batch, true))
    return select(2, assert(destination.write(handle, batch, {})))
  end

  -- Advances the clock by one second at a time, as a waiting source does. Returns whether a window is due to close.
  local function is_due_within(seconds)
    for _ = 1, seconds do
      clock_ms = clock_ms + 1000
      if destination.due(handle) then return true end
    end
    return false
  end

  local function fail(name)
    local call <const> = calls:begin_call(name, true, clock_ms)
    call:record_failure("unreachable", clock_ms)
    return call
  end

  it("does not close a window for inactivity while its source is unreachable", function()
    write(NOW)
    do
      local _ <close> = fail "s3"
      assert.is_false(is_due_within(200))
    end
    local _ <close> = fail "another source"
    assert.is_false(is_due_within(5))
    assert.is_true(is_due_within(10))
  end)

  it("does not close a window when later records arrive while a source is unreachable", function()
    local _ <close> = fail "s3"
    write(NOW, NOW + 60)
    assert.is_false(is_due_within(1))
  end)

  it("does not close a window for inactivity while another step blocks the workflow", function()
    write(NOW)
    clock_ms = 200000
    assert.is_false(is_due_within(5))
    assert.is_true(is_due_within(10))
  end)

  it("fails only the record whose time jumps into the future", function()
    write(NOW)
    assert.matches("ahead of this machine's clock", write(NOW + YEAR)[1].reason)
    assert.equal(1, #write(NOW + 1, NOW + 3600, NOW + 2))
    assert.is_false(is_due_within(1))
  end)

  it("accepts a jump into the future if the earlier records were not close to the current time", function()
    assert.same({}, write(NOW - 3600))
    assert.same({}, write(NOW + YEAR))
    assert.same({}, write(NOW + 2 * YEAR))
    assert(destination.flush(handle))
    assert.matches("time in the future", write(NOW)[1].reason)
  end)
end)
