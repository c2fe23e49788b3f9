-- The conformance checks for sources. The test records are numbered, which reveals missing and duplicate records.

local common <const> = require "mycorrizal.workflow.conformance.common"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local expect <const> = common.expect

---@class myco.conformance.source The fixture that a check reads from. Each check gets a new one.
---@field side table The connector, or its field `source`.
---@field options table
---@field feed fun(first: integer, last: integer) Adds the records {id = first} … {id = last} to the input.
---@field id string? The field that holds a record's number. (default: id)
---@field finish fun()? Ends the input. Without it, the source must end by itself when `context.once` is set.
---@field folder string? An empty directory.
---@field context table? Additional fields for the connector's context.
---@field has string[]? Substrings that the first batch's JSON must contain, such as '"large":7300000000000000123'.
---@field feed_wrong fun()? Adds input that is not a valid record.
---@field patience number? The timeout for a read, in seconds. (default: 20)
---@field many integer? A number of records that is too large for the source to buffer. (default: 400000)
---@field forgets boolean? The input cannot be read again, as with standard input.
---@field away fun()? Makes the external system unreachable.
---@field back fun()? Makes the external system reachable again.
---@field close fun()?

local DEFAULT_CHECK_TIMEOUT_S <const> = 20
local MEMORY_GROWTH_BYTES_MAX <const>, BACKPRESSURE_RECORDS <const> = 24 << 20, 400000

local SourceTestDriver <const> = {}
SourceTestDriver.__index = SourceTestDriver

local function open_test_driver(fixture, overrides)
  local self = setmetatable({ fixture = fixture, side = fixture.side, ids = {}, batch_ends = {}, failures = {} },
    SourceTestDriver)
  local handle, message, code = self.side.open(common.options(fixture), common.new_context(fixture, overrides or {}))
  expect(handle, "open() failed: %s (%s)", message, code)
  self.handle = handle
  table.insert(fixture.runners, self)
  return self
end

-- Reads and acknowledges the next batch. Returns false at the end of the input.
function SourceTestDriver:read_batch()
  local timeout_s = self.fixture.patience or DEFAULT_CHECK_TIMEOUT_S
  local batch, partition, to = task.deadline(timeout_s, self.side.read, self.handle)
  if not batch then
    expect(to ~= "ETIMEDOUT", "read() returned neither records nor the end of the input within %g s", timeout_s)
    expect(not partition, "read() failed: %s (%s)", partition, to)
    return false
  end
  expect(type(partition) == "string" and type(to) == "table",
    "read() must return the name of the input part (such as a file or partition) and a position, but did not")
  for row in batch:rows() do self.ids[#self.ids + 1] = math.tointeger(tonumber(row[self.fixture.id or "id"])) end
  for _, failure in ipairs(batch:failures()) do self.failures[#self.failures + 1] = failure end
  if (self.first_json or "") == "" then self.first_json = batch:json() end
  self.batch_ends[#self.batch_ends + 1] = { part = partition, to = common.json_round_trip(to), count = #self.ids }
  if self.side.settled then self.side.settled(self.handle, partition, to) end
  return true
end

function SourceTestDriver:read_until(count)
  while #self.ids < count do expect(self:read_batch(), "the source ended after %d of %d records", #self.ids, count) end
  return self
end

function SourceTestDriver:close()
  common.close_connector(self)
  return self
end

local function expect_ids(ids, first, last)
  local sorted = table.move(ids, 1, #ids, 1, {})
  table.sort(sorted)
  for i = 1, math.max(#sorted, last - first + 1) do
    local expected = first + i - 1
    local problem = not sorted[i] and "lost" or sorted[i] > expected and "lost" or "duplicated"
    expect(sorted[i] == expected, "record %d is %s", sorted[i] and math.min(sorted[i], expected) or expected, problem)
  end
end

local function read_all(fixture, overrides)
  local context = { once = true }
  for name, value in pairs(overrides or {}) do context[name] = value end
  local runner = open_test_driver(fixture, context)
  if fixture.finish then fixture.finish() end
  -- Yields between reads, as a workflow does, so that the check for a blocked event loop measures single reads.
  while runner:read_batch() do task.yield() end
  return runner:close()
end

local function check_returns_all(fixture)
  fixture.feed(1, 500)
  local runner = read_all(fixture)
  expect_ids(runner.ids, 1, 500)
  for i = 2, #runner.ids do expect(runner.ids[i] > runner.ids[i - 1], "the records arrived out of order") end
  for _, expected in ipairs(fixture.has or {}) do
    expect(runner.first_json:find(expected, 1, true), "expected a record that contains %s, but got %s", expected,
      runner.first_json:match("[^\n]*"))
  end
end

local function check_reads_appended_input(fixture)
  local runner = open_test_driver(fixture)
  fixture.feed(1, 10)
  runner:read_until(10)
  fixture.feed(11, 12)
  runner:read_until(12):close()
  expect_ids(runner.ids, 1, 12)
end

local function positions_after_batches(batch_ends, count)
  local positions, record_count = {}, 0
  for i = 1, count do positions[batch_ends[i].part], record_count = batch_ends[i].to, batch_ends[i].count end
  return positions, record_count
end

local function check_resumes(fixture)
  fixture.feed(1, 300)
  local first_run = read_all(fixture, { batch_size = 512 })
  expect(#first_run.batch_ends > 1,
    "read() ignored the batch size of 512 bytes, and returned all 300 records in one batch")
  local stride = math.max(1, #first_run.batch_ends // 12)
  for count = stride, #first_run.batch_ends, stride do
    local positions, record_count = positions_after_batches(first_run.batch_ends, count)
    expect_ids(read_all(fixture, { positions = positions, batch_size = 512 }).ids, record_count + 1, 300)
  end
end

local function check_orders_positions(fixture)
  fixture.feed(1, 300)
  local batch_ends = read_all(fixture, { batch_size = 512 }).batch_ends
  local is_before = fixture.side.before or function(a, b) return a.offset < b.offset end
  for i = 2, #batch_ends do
    local is_repeated <const> = deep_equal(batch_ends[i], batch_ends[i - 1]) -- An empty batch need not advance.
    if batch_ends[i].part == batch_ends[i - 1].part and not is_repeated then
      expect(is_before(batch_ends[i - 1].to, batch_ends[i].to),
        "the source's before(a, b) returned false, although position a is earlier than position b")
      expect(not is_before(batch_ends[i].to, batch_ends[i - 1].to),
        "the source's before(a, b) returned true, although position a is later than position b")
    end
  end
end

-- Checks that a batch ends at each position in `context.stops`, as destinations that are ahead resume from those.
local function check_ends_at_stops(fixture)
  fixture.feed(1, 300)
  local batch_ends = read_all(fixture, { batch_size = 512 }).batch_ends
  local stop_point = batch_ends[#batch_ends // 2]
  local second_run = read_all(fixture, { stops = { [stop_point.part] = { stop_point.to } } })
  expect_ids(second_run.ids, 1, 300)
  for _, batch_end in ipairs(second_run.batch_ends) do
    if batch_end.count == stop_point.count then return end
  end
  error("read() continued past a position in context.stops. The source must end a batch at each of these positions, "
    .. "because destinations resume from them", 0)
end

local function check_cancellation(fixture)
  local handles_before = loop.open_handles()
  local runner = open_test_driver(fixture)
  fixture.feed(1, 3)
  runner:read_until(3)
  local read_task = task.spawn(runner.side.read, runner.handle)
  task.sleep(0.05)
  read_task:cancel()
  local has_ended = task.deadline((fixture.patience or DEFAULT_CHECK_TIMEOUT_S) / 2, function()
    read_task:join()
    return true
  end)
  expect(has_ended, "read() kept waiting after it was cancelled")
  runner:close()
  common.expect_closed(handles_before)
end

local function check_reports_invalid_input(fixture)
  fixture.feed(1, 2)
  fixture.feed_wrong()
  fixture.feed(3, 4)
  local runner = read_all(fixture)
  expect_ids(runner.ids, 1, 4)
  expect(#runner.failures == 1, "invalid input was dropped instead of being reported as a failed record")
  expect(runner.failures[1].reason ~= "",
    "the source reported invalid input as a failed record without giving a reason")
end

-- The source must stop reading ahead while its records are not consumed.
local function check_backpressure(fixture)
  fixture.feed(1, fixture.many or BACKPRESSURE_RECORDS)
  collectgarbage()
  local runner, memory_before = open_test_driver(fixture), collectgarbage("count") * 1024 + loop.memory()
  runner:read_batch()
  for _ = 1, 40 do task.sleep(0.01) end
  local growth_bytes = collectgarbage("count") * 1024 + loop.memory() - memory_before
  runner:close()
  expect(growth_bytes < MEMORY_GROWTH_BYTES_MAX,
    "the source ignored backpressure and buffered %d MiB while no records were consumed", growth_bytes >> 20)
end

local function check_does_not_block(fixture)
  fixture.feed(1, 20000)
  return common.watch_for_blocking(function() read_all(fixture) end)
end

-- Skips empty batches, which only advance a position, and which the source may have prepared earlier.
local function read_records(test_driver)
  while true do
    local batch <const>, message <const>, code <const> = test_driver.side.read(test_driver.handle)
    if not batch or batch:count() > 0 then return batch, message, code end
  end
end

local function check_waits_while_offline(fixture)
  fixture.feed(1, 5)
  local test_driver = open_test_driver(fixture):read_until(5)
  fixture.away()
  local read_task = task.spawn(read_records, test_driver)
  local batch, message, code = task.deadline(2, function() return read_task:join() end)
  expect(not batch, "read() returned records while the external system was unreachable")
  expect(code and code ~= "EINVAL", "expected a retryable error while the external system was unreachable, but got: %s",
    message or "end of input")
  fixture.back()
  fixture.feed(6, 9)
  read_task:cancel()
  local positions = positions_after_batches(test_driver.batch_ends, #test_driver.batch_ends)
  test_driver:close()
  expect_ids(open_test_driver(fixture, { positions = positions }):read_until(4):close().ids, 6, 9)
end

-- Wraps a check that reads the same input twice, so that it is skipped for a source that cannot do that.
local function skip_unless_repeatable(check)
  return function(fixture)
    if not fixture.forgets then check(fixture) end
  end
end

return {
  { name = "the connector declares its functions and options", run = common.check_declaration },
  { name = "the source returns all records unchanged, then reports the end", run = check_returns_all },
  { name = "the source returns records that arrive after it has started", run = function(fixture)
    if not fixture.finish then check_reads_appended_input(fixture) end
  end },
  { name = "the source resumes from each position that it returned", run = skip_unless_repeatable(check_resumes) },
  { name = "the source's before() function orders its positions correctly", run = check_orders_positions },
  {
    name = "the source ends a batch at each position that a destination has stored",
    run = skip_unless_repeatable(check_ends_at_stops),
  },
  { name = "the source can be cancelled, and releases its resources", run = check_cancellation },
  {
    name = "the source reports invalid input as failed records", needs = "feed_wrong",
    run = check_reports_invalid_input,
  },
  { name = "the source respects backpressure", run = check_backpressure },
  { name = "the connector does not block the event loop", run = check_does_not_block },
  {
    name = "the connector waits while the external system is unreachable", needs = "away",
    run = check_waits_while_offline,
  },
}
