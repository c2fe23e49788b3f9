-- Helpers that the conformance checks of sources and destinations share.

local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local option_validation <const> = require "mycorrizal.workflow.definition.option_validation"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local EVENT_LOOP_BLOCKED_MAX_MS <const> = 400

--- Raises an error if a condition is false.
---@param condition any
---@param message string
---@param ... any Format arguments for the message.
function M.expect(condition, message, ...)
  if not condition then error(message:format(...), 0) end
end

--- Returns a position or state as it would be after being stored and loaded again.
---@param value any
---@return any
function M.json_round_trip(value)
  return value ~= nil and json.decode(json.encode(value)) or nil
end

--- Builds the context that is passed to a connector's open().
---@param fixture table
---@param overrides table
---@return table
function M.new_context(fixture, overrides)
  local context = {
    engine = record.engine(), name = "conformance", step = "it", edge = "it", epoch = 1, once = false, dry = false,
    base = fixture.folder or ".", folder = fixture.folder, positions = {}, stops = {}, batch_size = 1 << 16,
    log = function() end, remember = function() return true end,
  }
  for name, value in pairs(fixture.context or {}) do context[name] = value end
  for name, value in pairs(overrides) do context[name] = value end
  return context
end

--- Returns the fixture's options together with the connector's defaults.
---@param fixture table
---@return table
function M.options(fixture)
  local declared_options, defaults = fixture.side.options or {}, {}
  for name, option in pairs(declared_options) do defaults[name] = option.default end
  local options =
    option_validation.resolve_options(option_validation.without_required(declared_options), defaults, function() end)
  for name, value in pairs(fixture.options or {}) do options[name] = value end
  return options
end

-- Returns a clock that stops while this thread waits for a CPU, so that a busy machine is not blamed on the connector.
-- On a system that does not report that wait, it is the ordinary clock.
local function scheduled_time_ms()
  local statistics <close> = io.open "/proc/thread-self/schedstat"
  local run_queue_ns <const> = statistics and select(2, statistics:read("n", "n")) or 0
  return loop.now_ms() - run_queue_ns / 1e6
end

--- Calls fn(), and returns a message if the event loop was blocked for too long meanwhile. It does not raise an error,
--- because the cause may be a busy disk and not the connector.
---@param fn fun()
---@return string? message
function M.watch_for_blocking(fn)
  local last_tick_ms, longest_gap_ms = scheduled_time_ms(), 0
  local ticker_task = task.spawn(function()
    while true do
      task.sleep(0.01)
      local now_ms <const> = scheduled_time_ms()
      longest_gap_ms, last_tick_ms = math.max(longest_gap_ms, now_ms - last_tick_ms), now_ms
    end
  end)
  fn()
  longest_gap_ms = math.max(longest_gap_ms, scheduled_time_ms() - last_tick_ms)
  ticker_task:cancel()
  if longest_gap_ms < EVENT_LOOP_BLOCKED_MAX_MS then return nil end
  return ("the connector blocked the event loop for %.0f ms, which stalls other workflows on the same thread")
    :format(longest_gap_ms)
end

--- Closes a connector unless it is already closed, so that it is safe to clean up after any check.
---@param runner { side: table, handle: any, is_closed: boolean? }
function M.close_connector(runner)
  if runner.is_closed then return end
  runner.is_closed = true
  if runner.side.close then runner.side.close(runner.handle) end
end

--- Checks that a connector declares open(), and a type and description for each option.
---@param fixture table
function M.check_declaration(fixture)
  local connector_side = fixture.side
  M.expect(type(connector_side.open) == "function", "the connector has no function 'open'")
  for name, option in pairs(connector_side.options or {}) do
    M.expect(type(option) == "table" and option.type, "option %s has no type field", name)
    M.expect(type(option.doc) == "string" and option.doc ~= "", "option %s has no doc field: add a description", name)
  end
end

-- Returns the kinds of the event-loop handles that are open in addition to those in `handles_before`.
local function leaked_handles(handles_before)
  local handle_counts, leaked = {}, {}
  for _, kind in ipairs(handles_before) do handle_counts[kind] = (handle_counts[kind] or 0) + 1 end
  for _, kind in ipairs(loop.open_handles()) do
    handle_counts[kind] = (handle_counts[kind] or 0) - 1
    if handle_counts[kind] < 0 then leaked[#leaked + 1] = kind end
  end
  return leaked
end

--- Waits until the handles that were opened since `handles_before` are closed. Raises an error if some stay open.
---@param handles_before string[]
function M.expect_closed(handles_before)
  local leaks
  for _ = 1, 100 do
    task.sleep(0.01)
    leaks = leaked_handles(handles_before)
    if #leaks == 0 then return end
  end
  error(("close() left resources open: %s"):format(table.concat(leaks, ", ")), 0)
end

return M
