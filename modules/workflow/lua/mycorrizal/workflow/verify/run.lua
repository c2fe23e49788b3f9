-- Compares the tables of a workflow's change sources with the tables of its destinations.

local connector_context <const> = require "mycorrizal.workflow.engine.connector_context"
local databases <const> = require "mycorrizal.workflow.verify.databases"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local failure <const> = require "mycorrizal.workflow.verify.failure"
local loop <const> = require "mycorrizal.io.loop"
local omitted_columns <const> = require "mycorrizal.connector.omitted_columns"
local record <const> = require "mycorrizal.record"
local sql_columns <const> = require "mycorrizal.workflow.engine.sql_columns"
local table_comparison <const> = require "mycorrizal.workflow.verify.table_comparison"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local transformed_table <const> = require "mycorrizal.workflow.verify.transformed_table"

local M <const> = {}

local BATCH_BYTES_MAX <const> = 1 << 30
local POLL_DELAY_INITIAL_MS <const>, POLL_MAX_MS <const> = 10, 250

---@class myco.verify.outcome
---@field table string
---@field destination string The name of the step.
---@field status "equal"|"different"|"paused"|"unknown"
---@field blocked_by string? The error that keeps the workflow from writing the table's records.
---@field has_gap boolean? The source no longer has the changes that the destination needs next.
---@field message string? Why the table was not compared row by row.

---@class myco.verify.result : myco.verify.outcome, myco.verify.differences The outcome of a row-by-row comparison.

---@class myco.verify.options
---@field tables string[] If the list is empty, all tables are compared.
---@field is_stopped boolean The workflow is known not to be running, so no changes are in flight. run() clears
--- this field if a destination receives changes.
---@field timeout_ms number How long to wait for a destination whose positions do not change.
---@field only_databases boolean? Omit the destinations that do not apply changes to a database.
---@field memory integer? See table_comparison.lua.
---@field warn fun(message: string)? Receives the reasons why a step can differ from the same query on the source.
---@field report fun(result: myco.verify.outcome)

-- Returns the transforms between a source and a destination, or the reason why the two cannot be compared.
local function find_transforms(source_step, step)
  if not databases.is_database(step) then return nil, "only postgres, mysql and sqlite destinations can be compared" end
  if not step.options.changes then return nil, "with changes = false, the destination stores a log of changes" end
  local transforms <const> = {}
  while step.after[1] ~= source_step or step.after[2] do
    local input <const> = step.after[1] == source_step and step.after[2] or step.after[1]
    if step.after[2] or input.role ~= "transform" then
      return nil, ("the destination also receives the rows of %s"):format(input.name)
    end
    local reason <const> = transformed_table.reason_not_repeatable(input)
    if reason then return nil, reason end
    step = input
    table.insert(transforms, 1, input)
  end
  return transforms
end

--- Returns the reason why a destination's tables are not plain copies of the source's, or nil if they are.
---@param source_step myco.workflow.step
---@param step myco.workflow.step
---@return string?
function M.reason_not_comparable(source_step, step)
  local transforms <const>, reason = find_transforms(source_step, step)
  return reason or transforms and transforms[1] and ("the step %s can change or omit rows"):format(transforms[1].name)
end

local function wait_for_catch_up(source, destination, timeout_ms, on_poll)
  local source_log_end <const> = failure.check(source.mark(source.session))
  local last_positions, advanced_ms, pause_ms = nil, 0, POLL_DELAY_INITIAL_MS
  while true do
    local positions <const> = failure.check(destination:positions())
    if source.has_passed(positions, source_log_end) then return end
    if not deep_equal(positions, last_positions) then last_positions, advanced_ms = positions, loop.now_ms() end
    if loop.now_ms() - advanced_ms > timeout_ms then
      failure.check(nil, ("some rows differ, but the destination is behind and has received no changes for %s. Check "
        .. "that the workflow is running, or raise --patience"):format(text.show_duration(timeout_ms)))
    end
    task.sleep(pause_ms / 1000)
    pause_ms = math.min(POLL_MAX_MS, pause_ms * 2)
    if on_poll then on_poll() end
  end
end

-- Maps each destination table to its source tables. Ignores errors of find_target(), which compare_table() reports.
local function map_targets_to_sources(source, destination)
  local sources_by_target <const> = {}
  for _, source_table in ipairs(source.tables) do
    local target_table <const> = destination:find_target(source_table.name)
    if target_table then
      local from_clause <const> = destination.reader.from(target_table)
      sources_by_target[from_clause] = sources_by_target[from_clause] or {}
      table.insert(sources_by_target[from_clause], source_table)
    end
  end
  return sources_by_target
end

-- Returns a source table and its reader, as they are after the transforms.
local function open_source_table(endpoints, source_table, omitted)
  local source <const>, engine <const> = endpoints.source, record.engine()
  local reader <const>, message = source.reader.open(source.session, engine:batch(BATCH_BYTES_MAX), source_table)
  failure.check(reader, message or "its columns changed during the comparison")
  if not endpoints.is_inferred and not omitted then return source_table, reader end
  for _, columns in ipairs(endpoints.sql_columns) do
    failure.check(not columns.problems[source_table.name] or nil, columns.problems[source_table.name])
  end
  return transformed_table.open(engine, endpoints.transforms, endpoints.sql_columns, source_table, reader, omitted,
    endpoints.filled)
end

-- Returns those of the tables whose rows the transforms do not all drop.
local function tables_that_arrive(endpoints, tables)
  local arriving <const> = {}
  for _, source_table in ipairs(tables) do
    if not endpoints.is_inferred or select(2, open_source_table(endpoints, source_table)):has_rows() then
      arriving[#arriving + 1] = source_table
    end
  end
  return arriving
end

-- Returns the expected table, its reader, and the results of opening the destination's reader. A destination creates
-- the column for a step's result only at its first value, so a missing column equals one that is always null.
local function open_readers(endpoints, source_table, from_clause, omitted)
  local destination <const> = endpoints.destination
  local expected_table <const>, reader <const> = open_source_table(endpoints, source_table, omitted)
  local destination_reader <const>, message, missing_columns = destination.reader.open(destination.session,
    record.engine():batch(BATCH_BYTES_MAX), { from = from_clause, columns = expected_table.columns })
  local excused <const>, is_ignored <const> = {}, destination.step.options.columns == "ignore"
  for _, name in ipairs(not omitted and missing_columns or {}) do
    excused[table_schema.field(name)] = is_ignored or endpoints.is_inferred and not reader:has_rows(name) or nil
  end
  if next(excused) then return open_readers(endpoints, source_table, from_clause, excused) end
  return expected_table, reader, destination_reader, message, missing_columns
end

local function no_rows() return { status = "equal", rows = 0, missing = 0, extra = 0, changed = 0, changing = 0 } end

local function compare_table(endpoints, source_table, options)
  local source <const>, destination <const> = endpoints.source, endpoints.destination
  local function is_copying()
    local positions <const> = failure.check(destination:positions())
    local has_never_run <const> = options.is_stopped and not next(positions)
    return not has_never_run and source.is_copying(positions, source_table.name)
  end
  local COPYING_RESULT <const> = { status = "unknown", message = "its copy has not finished" }
  if is_copying() then return COPYING_RESULT end
  local target_table <const> = failure.check(destination:find_target(source_table.name))
  if not target_table and not tables_that_arrive(endpoints, { source_table })[1] then return no_rows() end
  if not target_table then return { status = "different", message = "the table is missing in the destination" } end
  local from_clause <const> = destination.reader.from(target_table)
  local merged <const> = endpoints.sources[from_clause] or {}
  local arriving <const> = merged[2] and tables_that_arrive(endpoints, merged) or {}
  if arriving[2] then
    failure.check(nil, ("%s and %s are written to the same table"):format(arriving[1].name, arriving[2].name))
  end
  if arriving[1] and arriving[1].name ~= source_table.name then return no_rows() end
  endpoints.filled = endpoints.transforms[1] and failure.check(destination:notes(omitted_columns))[target_table.table]
  local expected_table <const>, reader <const>, destination_reader, message, missing_columns =
    open_readers(endpoints, source_table, from_clause)
  if missing_columns then
    return {
      status = "different", message = "the destination lacks the columns " .. table.concat(missing_columns, ", "),
    }
  end
  local result <const> = table_comparison.compare(expected_table, reader, failure.check(destination_reader, message), {
    memory = options.memory, casts = destination.step.options.casts, nul = destination.step.options.nul,
    catch_up = not options.is_stopped
      and function(on_poll) wait_for_catch_up(source, destination, options.timeout_ms, on_poll) end or nil,
  }) --[[@as myco.verify.result]]
  result.status = result.examples[1] and "different" or "equal"
  return result.status == "different" and is_copying() and COPYING_RESULT or result
end

-- Compares a table. If a supposedly stopped workflow wrote meanwhile, compares again, this time waiting for its lag.
local function compare_with_retry(endpoints, source_table, options)
  local positions <const> = options.is_stopped and failure.check(endpoints.destination:positions())
  local result <const> = compare_table(endpoints, source_table, options)
  if not positions or deep_equal(positions, failure.check(endpoints.destination:positions())) then return result end
  options.is_stopped = false
  return compare_table(endpoints, source_table, options)
end

local function check_table(endpoints, source_table, options)
  endpoints.problems = endpoints.problems or failure.check(endpoints.destination:problems())
  local problem <const> = endpoints.problems[source_table.name]
  if not problem then return compare_with_retry(endpoints, source_table, options) end
  if problem.is_paused then return { status = "paused", message = problem.cause } end
  local result, message = failure.catch(compare_with_retry, endpoints, source_table, options)
  result = result or { status = "unknown", message = message }
  result.blocked_by = result.status ~= "equal" and problem.cause or nil
  return result
end

local function has_gap(source, destination)
  return source.has_gap and failure.check(source.has_gap(function() return failure.check(destination:positions()) end))
end

local function examine_steps(source, transforms, options)
  local schemas <const>, list <const> = {}, {}
  for _, source_table in ipairs(source.tables) do schemas[source_table.name] = source_table.description end
  for i, step in ipairs(transforms or {}) do
    list[i] = sql_columns.examine(step, source.step, schemas)
    for _, message in ipairs(options.warn and list[i].warnings or {}) do options.warn(step.name .. ": " .. message) end
  end
  return list
end

local function compare_destination(plan, source, step, tables, options)
  local transforms, skip_reason = find_transforms(source.step, step)
  local opened_destination
  if not skip_reason then opened_destination, skip_reason = databases.open_destination(plan, step) end
  local destination <close> = opened_destination
  local endpoints <const> = { source = source, destination = destination, transforms = transforms }
  -- Without a complete description of the rows, the destination creates tables and columns at their first values.
  endpoints.is_inferred = transforms and transforms[1] ~= nil or source.engine == "sqlite"
  endpoints.sql_columns = examine_steps(source, transforms, options)
  if destination then endpoints.sources = map_targets_to_sources(source, destination) end
  for _, source_table in ipairs(tables) do
    local result, message = nil, skip_reason
    if destination then result, message = failure.catch(check_table, endpoints, source_table, options) end
    result = result or { status = "unknown", message = message }
    result.has_gap = destination and result.status ~= "equal" and failure.catch(has_gap, source, destination) or nil
    result.table, result.destination = source_table.name, step.name
    options.report(result)
  end
end

-- Returns the set of tables with the given names, or of all tables if `names` is empty.
local function select_tables(sources, names)
  local all_tables <const>, selected <const> = {}, {}
  for _, source in ipairs(sources) do
    table.move(source.tables, 1, #source.tables, #all_tables + 1, all_tables)
    for name in pairs(source.unreadable) do all_tables[#all_tables + 1] = { name = name } end
  end
  for _, source_table in ipairs(names[1] and {} or all_tables) do selected[source_table.name] = true end
  for _, name in ipairs(names) do
    local matched_table <const>, message = databases.find_table(all_tables, name)
    if not matched_table then return nil, message, "EINVAL" end
    selected[matched_table.name] = true
  end
  return selected
end

--- Calls options.report for each table and destination.
---@param plan myco.workflow.plan
---@param options myco.verify.options
---@return true?
---@return string? message
---@return string? code EINVAL if the workflow does not read one of the tables.
function M.run(plan, options)
  local sources <close> = setmetatable({}, { __close = function(opened)
    for _, source in ipairs(opened) do source.session:close() end
  end })
  for _, step in ipairs(plan.steps) do
    if step.role == "source" and (step.side.inspect or step.side.inspect_rows) then
      local source <const>, message = databases.open_source(plan, step)
      if not source then return nil, message end
      sources[#sources + 1] = source
    end
  end
  if not sources[1] then
    return nil, "the workflow has no postgres-changes, mysql-changes or sqlite-changes source"
  end
  local selected_names <const>, message, code = select_tables(sources, options.tables)
  if not selected_names then return nil, message, code end
  if not next(selected_names) then return nil, "the workflow's sources have no tables" end
  for _, source in ipairs(sources) do
    for name, problem in pairs(source.unreadable) do
      if selected_names[name] then
        options.report { table = name, destination = source.step.name, status = "paused", message = problem }
      end
    end
    local selected_tables <const> = {}
    for _, source_table in ipairs(source.tables) do
      selected_tables[#selected_tables + 1] = selected_names[source_table.name] and source_table or nil
    end
    for _, step in ipairs(selected_tables[1] and connector_context.reachable_endpoints(source.step) or {}) do
      if not options.only_databases or databases.is_database(step) and step.options.changes then
        compare_destination(plan, source, step, selected_tables, options)
      end
    end
  end
  return true
end

return M
