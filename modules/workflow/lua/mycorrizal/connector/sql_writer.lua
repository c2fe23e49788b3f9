-- The destination of a SQL connector. It owns the session, reconnects when necessary, and writes each batch in one
-- transaction with its position. A driver provides the statements of one database.

local base64_columns <const> = require "mycorrizal.connector.base64_columns"
local core <const> = require "mycorrizal.core"
local mapping_check <const> = require "mycorrizal.connector.mapping_check"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local native <const> = require "mycorrizal.modules.native"
local positions <const> = require "mycorrizal.connector.positions"
local schema <const> = require "mycorrizal.connector.schema"
local sql_cascade <const> = require "mycorrizal.connector.sql_cascade"
local shadow_tables <const> = require "mycorrizal.connector.shadow_tables"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"
local table_adapter <const> = require "mycorrizal.connector.table_adapter"
local table_problems <const> = require "mycorrizal.connector.table_problems"

local M <const> = {}

---@class myco.sql_writer.driver
---@field name string The name of the native module.
---@field connection myco.sql_reader.connection
---@field options table<string, table>? The options in addition to the common ones and those of the connection.
---@field batch string The default size of a batch.
---@field unchecked string What a dry run does not check.
---@field open_session fun(handle: myco.sql_writer.handle): any, string?, string?
---@field dialect myco.described_table.dialect
---@field preview myco.workflow.preview
---@field may_keep_positions fun(handle: myco.sql_writer.handle): true?, string? Checks that positions can be stored.
---@field targets table Functions on destination tables: find, create, add and, optionally, widen (table_adapter.lua).
---@field prepare (fun(session: any, target: any): true?, string?, string?)? Prepares the session to write to a table.
---@field positions table Stores checkpoints: take, begin, forget, note_sql, record_creation and, in a database without
--- schemas, claim.
---@field shadows myco.shadow_tables.dialect
---@field qualify (fun(session: any, name: string): string)? See myco.workflow.tables.flat.
---@field literal (fun(text: string): string)? Returns a string as an SQL literal. (default: standard SQL)
---@field write (fun(handle: myco.sql_writer.handle, batch: any, at: table): boolean?, any, any)? Runs the transaction
--- of a batch. A driver without this function needs commit in `positions`, and the following fields.
---@field write_group (fun(session: any, group: table, failures: table[], stops: boolean, batch: any): true?, string?,
--- string?)? Writes the rows of a group, and appends the rejected ones to `failures`.
---@field before_changes string? The statements that precede change records in a transaction.
---@field stops_at_failure boolean? If true, writing stops at once when a record fails that may not be skipped.

---@class myco.sql_writer.handle
---@field driver myco.sql_writer.driver
---@field options table
---@field context table
---@field address any The result of the connection's read().
---@field is_preview boolean? The handle only checks what a write would do.
---@field session any
---@field owner myco.workflow.position_owner
---@field tables myco.workflow.tables
---@field noted_pauses table? The paused tables that table_problems.lua has stored.
---@field checked_tables table? The source tables that mapping_check.lua has accepted.

local function forget_tables(handle)
  handle.tables:forget()
  handle.tables.shadows:forget()
end

local function close_session(handle)
  if handle.session then handle.session:close() end
  handle.session = nil
  forget_tables(handle)
end

local function connect_session(handle)
  if handle.session and handle.session:is_alive() then return true end
  close_session(handle)
  local message, code
  handle.session, message, code = handle.driver.open_session(handle)
  return handle.session and true, message, code
end

local function find_table(handle, name, keys)
  local target <const>, message, code, is_missing = handle.driver.targets.find(handle.session, name, keys)
  if not target or not handle.driver.prepare or handle.context.dry then return target, message, code, is_missing end
  local ok <const>, problem, problem_code = handle.driver.prepare(handle.session, target)
  return ok and target, problem, problem_code
end

local function new_destination_tables(handle, library)
  local driver <const>, targets <const> = handle.driver, handle.driver.targets
  return sql_destination.new(handle.options, library, function(options)
    local name <const>, keys <const> = options.table, options.key
    return table_adapter.new {
      options = options, log = handle.context.log, library = library, dialect = driver.dialect,
      preview = driver.preview, session = function() return handle.session end,
      is_base64 = {}, find_base64 = base64_columns.finder(handle),
      find = function(future_key) return find_table(handle, name, future_key or keys) end,
      create = function(...) return targets.create(handle.session, name, keys or {}, ...) end,
      add = function(...) return targets.add(handle.session, ...) end,
      record_creation = function() return driver.positions.record_creation(handle.session, handle.owner, name) end,
      widen = function(target, column)
        if not targets.widen then return false end
        return targets.widen(handle.session, target, column)
      end,
    }
  end, driver.positions.claim and {
    claim = function(name, source)
      if handle.context.dry then return source end
      return driver.positions.claim(handle.session, handle.owner, name, source)
    end,
    qualify = driver.qualify and function(name) return driver.qualify(handle.session, name) end,
  })
end

local function open_writer(driver, options, context, is_preview)
  local address, message, code = driver.connection.read(options, context)
  if not address then return nil, message, code end
  local native_library, ok
  native_library, message, code = native.load(driver.name)
  if not native_library then return nil, message, code end
  local handle <const> = {
    driver = driver, options = options, context = context, address = address, is_preview = is_preview,
    owner = positions.owner(context, options.home, driver.literal),
  }
  handle.tables = new_destination_tables(handle, native_library)
  handle.tables.shadows = shadow_tables.new(handle)
  handle.tables.engine, handle.tables.writer = driver.name, handle
  ok, message, code = connect_session(handle)
  if ok and not options.create then ok, message, code = handle.tables:load() end
  if ok then return handle end
  close_session(handle)
  return nil, message, code
end

local function dry_run(driver, options, context, batch)
  local handle, message, code = open_writer(driver, options, context, true)
  if not handle then return nil, message, code end
  local _ <close> = setmetatable({}, { __close = function() close_session(handle) end })
  handle.tables:describe(context.schemas, context.types)
  local rejections
  rejections, message, code = handle.tables:would(batch)
  if not rejections then return nil, message, code end
  local can_store_positions <const>, reason = driver.may_keep_positions(handle)
  return can_store_positions and rejections, reason
end

-- Writes the batch's rows, one statement per group, and returns the rejected rows.
local function write_groups(handle, batch, groups, rejected)
  local driver <const>, session <const> = handle.driver, handle.session
  local failures <const> = table.move(rejected, 1, #rejected, 1, {})
  if groups.has_changes then
    local ok <const>, message, code = session:query((driver.before_changes or "") .. "savepoint changes")
    if not ok then return nil, message, code end
  end
  for _, group in ipairs(groups) do
    local ok, message, code
    if group.what == "cascade" then
      ok, message, code = sql_cascade.apply(group)
    else
      ok, message, code = driver.write_group(session, group, failures, groups.waits, batch)
    end
    if not ok then return handle.tables:blame(group.part and group.part.source or group.failed_table, message, code) end
    if driver.stops_at_failure and failures[1] and groups.waits then break end
  end
  return failures
end

local function write_again(handle, batch, order)
  local ok <const>, message, code = handle.session:query "rollback to changes"
  if not ok then return nil, message, code end
  local groups <const>, rejected <const>, take_code <const> = handle.tables:take(batch, order)
  if not groups then return nil, rejected, take_code end
  return write_groups(handle, batch, groups, rejected)
end

local function has_other_unique(groups)
  for _, group in ipairs(groups) do
    if group.part and group.part.target.has_other_unique then return true end
  end
  return false
end

-- If change records fail, retries them in their original order, because merging and reordering them may be what
-- violated a constraint. If rows exchange unique values, no order may work, so the last attempt reinserts them.
local function write_rows(handle, batch, groups, rejected)
  local failures, message, code = write_groups(handle, batch, groups, rejected)
  if not (failures and groups.has_changes and #failures > #rejected) then return failures, message, code end
  failures, message, code = write_again(handle, batch, true)
  local may_exchange <const> = failures and failures[1] and groups.waits and has_other_unique(groups)
  if not may_exchange then return failures, message, code end
  local remaining <const>, err, err_code = write_again(handle, batch, "reinserted")
  return remaining and (remaining[1] and failures or remaining), err, err_code
end

-- Stores the failed records before the position passes them. If failures must pause the workflow, returns an error.
local function store_failures(handle, batch, at, groups, failures)
  table.sort(failures, function(a, b) return a.row < b.row end)
  if not failures[1] then return true end
  if groups.waits then return positions.stop_at(batch, at, failures[1]) end
  return at.keep(failures, not groups.has_changes and handle.options.key or nil)
end

local function run_transaction(handle, batch, at)
  local driver <const>, session <const> = handle.driver, handle.session
  local groups <const>, rejected <const>, take_code <const> = handle.tables:take(batch)
  if not groups then return nil, rejected, take_code end
  local write_decision, message, code = driver.positions.begin(session, handle.owner, at)
  core.fault(driver.name .. ".begun")
  if write_decision == "go" then
    local failures, ok
    failures, message, code = write_rows(handle, batch, groups, rejected)
    if failures then ok, message, code = store_failures(handle, batch, at, groups, failures) end
    local notes_sql <const> = handle.tables.shadows:notes_sql()
    if ok and notes_sql ~= "" then ok, message, code = session:query(notes_sql .. "select 1") end
    if ok then ok, message, code = driver.positions.commit(session, handle.owner, at) end
    core.fault(driver.name .. ".committed")
    if ok then return true, failures end
  end
  forget_tables(handle)
  if not session.closed then session:query "rollback" end
  if write_decision == "done" then return true end
  if write_decision == "elsewhere" then return false, message end
  return nil, message, code
end

local function write_batch(handle, batch, at)
  handle.tables.at = at
  local ok, message, code = connect_session(handle)
  if ok then ok, message, code = mapping_check.run(handle, at) end
  if ok then ok, message, code = handle.tables.shadows:begin_batch(at) end
  if ok then ok, message, code = handle.tables:follow(at) end
  if ok then ok, message, code = (handle.driver.write or run_transaction)(handle, batch, at) end
  if not ok then forget_tables(handle) end -- The cause may be that a table was altered.
  if ok or at.failed_table and not handle.session.closed then
    local is_noted <const>, err = table_problems.update(handle, at, not ok and message or nil)
    if not is_noted then handle.context.log("warn", "cannot update the notes for `verify`: " .. err) end
  end
  return ok, message, code
end

--- Builds the destination side of a SQL connector from its database driver.
---@param driver myco.sql_writer.driver
---@return table
function M.destination(driver)
  local options <const> =
    merge_tables({ home = positions.OPTION }, driver.connection.OPTIONS, schema.OPTIONS, driver.options)
  return {
    options = options, check = schema.check, batch = driver.batch, unchecked = driver.unchecked,
    write = write_batch, close = close_session,
    open = function(step_options, context) return open_writer(driver, step_options, context) end,
    would = function(...) return dry_run(driver, ...) end,
    positions = function(handle)
      local ok <const>, message, code = connect_session(handle)
      if not ok then return nil, message, code end
      return driver.positions.take(handle.session, handle.owner, handle.context.start ~= nil)
    end,
    forget = function(handle, parts)
      local ok, message, code = connect_session(handle)
      if ok then ok, message, code = driver.positions.forget(handle.session, handle.owner, parts) end
      return ok and true, message, code
    end,
  }
end

return M
