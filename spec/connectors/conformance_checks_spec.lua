-- Tests the conformance checks themselves, with a correct in-memory source and destination, and with variants that each
-- have one deliberate fault. This detects a check that can never fail.

local conformance = require "mycorrizal.workflow.conformance"
local record = require "mycorrizal.record"
local task = require "mycorrizal.task"
local watch = require "mycorrizal.io.directory_watch"

local left_open <const> = {}

-- Simulates a resource leak: opens a file watcher that stays open until the test ends.
local function leave_open()
  local left <const> = watch.new()
  left:add "/tmp"
  left_open[#left_open + 1] = left
end

-- ── A correct destination ──

-- Returns a destination that writes to an in-memory table, and stores the records and the source position atomically.
-- `wrong` names the fault to inject, if any.
local function new_destination(wrong)
  local server <const> = { rows = {}, positions = {}, epoch = 0, is_there = true }
  local side <const> = { options = {} }

  function side.open(_, context)
    if wrong ~= "an outdated instance can write" then server.epoch = math.max(server.epoch, context.epoch) end
    return { epoch = context.epoch }
  end

  function side.positions()
    local positions = {}
    for part, position in pairs(server.positions) do positions[part] = position end
    return positions
  end

  local function take(batch)
    local rows, failures = {}, {}
    for line in batch:json():gmatch "[^\n]+" do
      local row = {}
      for name, value in line:gmatch '"([%w_]+)":("[^\n]-[^\\]"[,}])' do row[name] = value:match '^"(.*)".$' end
      for name, value in line:gmatch '"([%w_]+)":([^",}][^,}]*)' do row[name] = value end
      rows[#rows + 1] = row
    end
    for i = #rows, 1, -1 do
      if rows[i].refused then
        if wrong ~= "rejected records are not reported" then
          failures[#failures + 1] = { row = i, reason = "this is refused here" }
        end
        table.remove(rows, i)
      end
    end
    return rows, failures
  end

  local function add(rows)
    for _, row in ipairs(rows) do
      if wrong == "numbers are rounded" and row.large then row.large = ("%.0f"):format(tonumber(row.large) + 0.0) end
      server.rows[#server.rows + 1] = row
    end
  end

  function side.write(handle, batch, at)
    task.yield()
    if not server.is_there then
      if wrong == "an error is swallowed" then return true end
      return nil, "nobody is there", wrong == "an outage is a permanent error" and "EINVAL" or "ENOTCONN"
    end
    if handle.epoch < server.epoch then return false end
    if wrong == "it blocks the event loop" then assert(os.execute "sleep 0.5") end
    local rows, failures = take(batch)
    if wrong == "the position is stored before the rows" then
      server.positions[at.part] = at.to
      task.yield()
    end
    add(rows)
    if wrong == "the position is stored after the rows" then task.yield() end
    if wrong ~= "the position is never stored" then server.positions[at.part] = at.to end
    return true, failures
  end

  function side.close(handle)
    if wrong == "it leaks a handle" then leave_open() end
    handle.epoch = -1
  end

  return {
    side = side, patience = wrong and 1, refused = ',"refused":true', expected = { text = [[Zoë, \"🍄\"]] },
    read = function() return server.rows end,
    away = function() server.is_there = false end,
    back = function() server.is_there = true end,
  }
end

-- ── A correct source ──

local function new_source(wrong)
  local log <const> = {}
  local side <const> = { options = {} }

  function side.open(_, context)
    local before = context.positions.log
    return {
      engine = context.engine, once = context.once, most = math.max(1, context.batch_size // 64),
      offset = before and before.offset or 0, stops = context.stops.log or {},
    }
  end

  local function batch_of(handle, lines)
    local batch = handle.engine:batch()
    assert(batch:fill(table.concat(lines)))
    assert(assert(handle.engine:parser("jsonl")):parse(batch, true))
    return batch
  end

  local function next_lines(handle)
    local lines, from = {}, handle.offset
    local most = from + handle.most
    for _, stop in ipairs(handle.stops) do
      if stop.offset > from and wrong ~= "a batch passes a stored position" then most = math.min(most, stop.offset) end
    end
    while handle.offset < most and log[handle.offset + 1] do
      handle.offset = handle.offset + 1
      local line = log[handle.offset]
      if wrong ~= "invalid input is silently dropped" or line:find '^{"id":%d' then lines[#lines + 1] = line end
    end
    return lines, from
  end

  function side.read(handle)
    if wrong == "it buffers all input in memory" then
      handle.ahead = handle.ahead or table.concat(log):rep(8)
    end
    while not log[handle.offset + 1] do
      if handle.once then return nil end
      if wrong == "it can't be cancelled" then
        task.shield(task.sleep, 2)
        if handle.ended then return nil end
      else
        task.sleep(0.01)
      end
    end
    local lines, from = next_lines(handle)
    local to = handle.offset
    if wrong == "it reports too early a position" then to = from end
    if wrong == "it reports too late a position" then to = to + 1 end
    task.yield()
    return batch_of(handle, lines), "log", { offset = to }
  end

  function side.close(handle) handle.ended = true end

  local function line_of(id)
    if wrong == "numbers are rounded" then return ('{"id":%d,"large":7300000000000000000}\n'):format(id) end
    return ('{"id":%d,"large":7300000000000000123}\n'):format(id)
  end

  return {
    side = side, patience = wrong and 1, has = { '"large":7300000000000000123' },
    feed = function(first, last)
      for id = first, last do log[#log + 1] = line_of(id) end
    end,
    feed_wrong = function() log[#log + 1] = '{"id":}\n' end,
  }
end

-- ── Detected faults ──

local function finds(kind, new, mistakes)
  it(("find no fault in a correct %s"):format(kind), function()
    for _, each in ipairs(conformance[kind](new)) do assert.is_nil(each.message, each.name) end
  end)
  for mistake, check in pairs(mistakes) do
    it(("detect a faulty %s: %s"):format(kind, mistake), function()
      local found <const> = conformance[kind](function() return new(mistake) end, check)
      assert.is_string(found[1].message, check)
    end)
  end
end

describe("the connector conformance checks", function()
  assert(record.engine())
  after_each(function()
    while left_open[1] do table.remove(left_open):close() end
  end)
  finds("destination", new_destination, {
    ["the position is stored before the rows"] = "the destination survives a crash at any point",
    ["the position is stored after the rows"] = "the destination survives a crash at any point",
    ["the position is never stored"] = "the destination resumes after a restart",
    ["an error is swallowed"] = "the connector waits while the external system is unreachable",
    ["an outage is a permanent error"] = "the connector waits while the external system is unreachable",
    ["it blocks the event loop"] = "the connector does not block the event loop",
    ["numbers are rounded"] = "the destination preserves values exactly",
    ["an outdated instance can write"] = "the destination rejects writes from an outdated instance",
    ["rejected records are not reported"] = "the destination reports records that it cannot store",
    ["it leaks a handle"] = "the destination releases its resources when it is closed",
  })
  finds("source", new_source, {
    ["it reports too early a position"] = "the source resumes from each position that it returned",
    ["it reports too late a position"] = "the source resumes from each position that it returned",
    ["a batch passes a stored position"] = "the source ends a batch at each position that a destination has stored",
    ["it buffers all input in memory"] = "the source respects backpressure",
    ["it can't be cancelled"] = "the source can be cancelled, and releases its resources",
    ["numbers are rounded"] = "the source returns all records unchanged, then reports the end",
    ["invalid input is silently dropped"] = "the source reports invalid input as failed records",
  })
end)
