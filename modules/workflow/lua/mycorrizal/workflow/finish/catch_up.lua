-- Waits until a destination has everything that its source had when the wait began.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local failure <const> = require "mycorrizal.workflow.verify.failure"
local find_named <const> = require "mycorrizal.connector.find_named"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local POLL_INTERVAL <const> = "200ms"

-- Selects the notes of unmerged copies (shadow_tables.lua) and of the foreign keys that are suspended during copies.
local COPY_NOTES_SQL <const> = "select workflow from mycorrizal_positions where source is not null and "
  .. "(part like '\tshadow %' or part like '\tconstraint %')"

local function stop_if_paused(source, destination)
  local name, cause = next(source.unreadable or {})
  for table_name, problem in pairs(failure.check(destination:problems())) do
    if problem.is_paused then name, cause = table_name, problem.cause end
  end
  if name then failure.check(nil, ("table %s is paused: %s"):format(name, cause)) end
end

-- Returns why the destination has not caught up, or nil.
local function obstacle(source, destination, positions, mark)
  if not next(positions) then return "it has not received anything from `workflow run`" end
  for _, source_table in ipairs(source.tables) do
    if source.is_copying(positions, source_table.name) then
      return ("the copy of %s has not finished"):format(source_table.name)
    end
  end
  for _, row in ipairs(failure.check(destination.session:query(COPY_NOTES_SQL))) do
    if row[1]:match "^[^@]*" == destination.workflow then return "a copy has not been applied yet" end
  end
  if mark and not source.has_passed(positions, mark) then return "it is behind the source" end
end

local function find_incomplete_table(source, destination)
  destination.tables:forget()
  for _, source_table in ipairs(source.tables) do
    local target <const> = failure.check(destination:find_target(source_table.name))
    if not target then return source_table.name end
    for _, name in ipairs(target.origin and source_table.columns or {}) do
      if not find_named(target.columns, name) then return source_table.name end
    end
  end
end

-- A source may notice a new table or column only at its next look at the catalog. If the workflow never adds it, the
-- verification reports that.
local function wait_for_columns(source, destination, options)
  local name <const> = not options.has_run and find_incomplete_table(source, destination)
  if not name then return end
  options.report { event = "waiting", message = ("the destination lacks %s, or one of its columns"):format(name) }
  local deadline_ms <const> = loop.now_ms() + options.timeout_ms
  while loop.now_ms() < deadline_ms and find_incomplete_table(source, destination) do task.sleep(POLL_INTERVAL) end
  return true
end

local function wait_for_rows(source, destination, options)
  local mark, last_positions, last_reason, advanced_ms
  while true do
    local positions <const> = failure.check(destination:positions())
    local has_requests <const> = options.has_requests()
    if not has_requests then stop_if_paused(source, destination) end
    -- A run with --once has delivered everything, but need not store a position for the rest of the source's log.
    mark = not has_requests and not options.has_run and (mark or failure.check(source.mark(source.session))) or nil
    local reason <const> = has_requests and "a resync request is pending"
      or obstacle(source, destination, positions, mark)
    if not reason then return end
    if not deep_equal(positions, last_positions) then last_positions, advanced_ms = positions, loop.now_ms() end
    if options.has_run then failure.check(nil, reason) end
    if loop.now_ms() - advanced_ms > options.timeout_ms then
      failure.check(nil, ("%s, and it has received no changes for %s. Check that the workflow is running and is not "
        .. "stalled. If it is stopped, specify its data directory with --data. If it is only slow, raise --patience")
        :format(reason, text.show_duration(options.timeout_ms)))
    end
    if reason ~= last_reason then options.report { event = "waiting", message = reason } end
    last_reason = reason
    task.sleep(POLL_INTERVAL)
  end
end

--- It must run inside failure.catch().
---@param source myco.verify.source
---@param destination myco.verify.destination
---@param options myco.finish.options
function M.wait(source, destination, options)
  wait_for_rows(source, destination, options)
  if wait_for_columns(source, destination, options) then wait_for_rows(source, destination, options) end
end

return M
