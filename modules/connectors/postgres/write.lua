-- Writes a batch to PostgreSQL in one transaction with its position. This normally takes two requests:
--
--     begin; select … for update; select …; copy …  locks the writer's row, reads the position, and sends the rows
--     insert … on conflict …; update …; commit      applies the staged rows if there is a key, and stores the position
--
-- A bad row aborts the transaction. The batch is then written again in chunks, each after a savepoint, and a chunk that
-- fails is halved until the bad row is isolated. Change records are first retried in their original order, because only
-- their merged effect may have violated a constraint such as a foreign key. Then they are retried without the
-- constraints that need not hold after each row (constraints.lua).

local connector_positions <const> = require "mycorrizal.connector.positions"
local constraints <const> = require "connectors.postgres.constraints"
local core <const> = require "mycorrizal.core"
local errors <const> = require "connectors.postgres.errors"
local positions <const> = require "connectors.postgres.positions"
local sql_cascade <const> = require "mycorrizal.connector.sql_cascade"
local replica_role <const> = require "connectors.postgres.replica_role"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"
local statement <const> = require "connectors.postgres.statement"

local M <const> = {}

local UNIQUE_VIOLATION <const>, EXCLUSION_VIOLATION <const> = "23505", "23P01"

---@class connectors.postgres.writer
---@field session connectors.postgres.session
---@field tables myco.workflow.tables
---@field owner myco.workflow.position_owner
---@field batch myco.record.batch
---@field stop_at_failure boolean? Stop at a rejected row, because a later row with its key would overtake it.
---@field has_changes boolean? The batch contains change records.
---@field staging_sql string? The SQL that creates the temporary tables that last for one transaction.
---@field handle myco.sql_writer.handle
---@field targets connectors.postgres.target[]? The tables that the batch writes to.
---@field lifted connectors.postgres.constraint[]? The constraints that the transaction drops and adds again.
---@field before_sql string? The SQL that disables those, and the triggers for change records. See replica_role.lua.
---@field after_sql string? The SQL that enables them again.
---@field failures table[]? The rows that the latest attempt has rejected.
---@field keep (fun(failures: table[], key: string[]?): true?, string?, string?)? Stores failed records durably.

--- Creates the staging table for a target with a key. A pooled session creates it in each transaction instead.
---@param session connectors.postgres.session
---@param target connectors.postgres.target
---@return true?
---@return string? message
---@return string? code
function M.create_staging_table(session, target)
  if #target.keys == 0 or session.is_pooled then return true end
  return session:query(statement.create_staging_sql(session, target))
end

local function create_staging_tables_sql(session, groups)
  local parts, has_staging_table = {}, {}
  for _, group in ipairs(groups) do
    local target <const> = group.part and group.part.target
    local needs_staging <const> = target and #target.keys > 0 and session.is_pooled
      or sql_destination.deletes_by_value(group)
    if needs_staging and not has_staging_table[target.staging] then
      parts[#parts + 1], has_staging_table[target.staging] = statement.create_staging_sql(session, target), true
    end
  end
  return table.concat(parts)
end

-- ── Writing the whole batch ──

-- Reads results until one has the given kind, and returns its value. Returns nil and the error if one occurs first.
local function expect_result(session, kind)
  while true do
    local actual_kind, value = session:next_result()
    if actual_kind == kind then return value or true end
    if actual_kind == "error" then
      session:discard_results()
      return nil, value
    end
    if not actual_kind then return nil, { message = "the server sent an unexpected response", state = "XX000" } end
  end
end

local function roll_back(session)
  if not session.closed then session:execute("rollback") end
end

-- Begins the transaction and checks the stored position. Returns true if the batch is to be written. Otherwise returns
-- either `nil, server_error` or `nil, nil, results`, where `results` lists the values that M.write() must return.
local function begin_transaction(writer, batch_span, next_sql)
  local session = writer.session
  session:send(("begin isolation level read committed; %s; %s%s%s"):format(
    positions.lock_sql(session, writer.owner, batch_span.part), writer.before_sql, writer.staging_sql, next_sql or ""))
  local owner_rows, err = expect_result(session, "rows")
  if not owner_rows then return nil, err end
  core.fault "postgres.locked"
  local position_rows
  position_rows, err = expect_result(session, "rows")
  if not position_rows then return nil, err end
  local position_verdict, value, code = connector_positions.verdict(writer.owner, owner_rows[1] and owner_rows[1][1],
    position_rows[1] and position_rows[1][1], batch_span)
  if position_verdict == "go" then return true end
  if next_sql and expect_result(session, "copy") then session:cancel_copy() end
  session:discard_results()
  if position_verdict == "done" then return nil, nil, { true } end
  if position_verdict == "elsewhere" then return nil, nil, { false, value } end
  return nil, nil, { nil, value, code }
end

-- Stores the failed records durably before it commits the batch, because the committed position moves past them.
local function commit_batch(writer, batch_span, pending_sql, failures)
  local session = writer.session
  table.sort(failures, function(a, b) return a.row < b.row end)
  if failures[1] and writer.stop_at_failure then
    return nil, nil, table.pack(connector_positions.stop_at(writer.batch, batch_span, failures[1]))
  end
  if failures[1] and writer.keep then
    local ok, message, code = writer.keep(failures, not writer.has_changes and writer.tables.options.key or nil)
    if not ok then return nil, nil, { nil, message, code } end
  end
  session:send(pending_sql .. writer.after_sql .. writer.tables.shadows:notes_sql()
    .. positions.store_sql(session, writer.owner, batch_span) .. "; commit")
  core.fault "postgres.committing"
  local err = session:discard_results()
  core.fault "postgres.committed"
  return not err, err
end

-- Sends a group's rows, preceded by `pending_sql` (or BEGIN, for the first group). Returns any SQL not sent yet.
local function send_rows(writer, batch_span, group, pending_sql, is_first)
  local session, copy_sql = writer.session, statement.copy_sql(writer.session, group)
  local ok, err, final_results = true, nil, nil
  if is_first then
    ok, err, final_results = begin_transaction(writer, batch_span, copy_sql)
    if ok and not copy_sql then
      err = session:discard_results()
      ok = not err
    end
  elseif copy_sql then
    session:send(pending_sql .. copy_sql)
  end
  if not ok then return nil, err, final_results end
  if not copy_sql then return pending_sql end
  ok, err = expect_result(session, "copy")
  if not ok then return nil, err end
  session:send_copy_rows(group.part.rows, group.from, group.to)
  core.fault "postgres.rows"
  err = session:discard_results()
  if err then return nil, err end
  return ""
end

-- Applies a cascade after `pending_sql`. Returns the results of send_rows().
local function apply_cascade(writer, cascade, pending_sql)
  if pending_sql ~= "" then
    local ok <const>, err = writer.session:execute(pending_sql)
    if not ok then return nil, err end
  end
  local ok <const>, message, code = sql_cascade.apply(cascade)
  if not ok then return nil, nil, { writer.tables:blame(cascade.failed_table, message, code) } end
  return ""
end

local function write_whole_batch(writer, batch_span, groups, failures)
  local session <const> = writer.session
  local pending_sql = "" ---@type string?
  if #groups == 0 or groups[1].what == "cascade" then
    local ok, err, final_results = begin_transaction(writer, batch_span)
    if not ok then return nil, err, final_results end
    session:discard_results()
  end
  for i, group in ipairs(groups) do
    local err, final_results
    if group.what == "cascade" then
      pending_sql, err, final_results = apply_cascade(writer, group, pending_sql)
    else
      pending_sql, err, final_results = send_rows(writer, batch_span, group, pending_sql, i == 1)
      pending_sql = pending_sql and pending_sql .. statement.apply_staged_sql(session, group, group.from, group.to)
    end
    if not pending_sql then return nil, err, final_results end
  end
  for _, group in ipairs(groups) do
    if group.part then group.part.rows:sent() end
  end
  return commit_batch(writer, batch_span, pending_sql, failures)
end

-- ── Isolating rejected rows ──

local CHUNK_ROWS_INITIAL <const> = 1024

-- Returns the row that a COPY error names, if any. The text is localized, so take the first number after the table.
local function failed_row_of(err, from, to)
  local line = math.tointeger(tonumber(("\n" .. (err.context or "")):match("\nCOPY [^,\n]*,[^%d,\n]*(%d+)")))
  return line and line >= 1 and line <= to - from + 1 and from + line - 1 or nil
end

-- Writes the rows `from` to `to`. First sends `pending_sql`, which releases or rolls back the last chunk's savepoint.
local function write_chunk(writer, group, from, to, pending_sql)
  local session, copy_sql = writer.session, statement.copy_sql(writer.session, group)
  session:send(pending_sql .. (copy_sql or ""))
  if copy_sql then
    local ok, copy_error = expect_result(session, "copy")
    if not ok then return nil, copy_error end
    session:send_copy_rows(group.part.rows, from, to)
  end
  local err = session:discard_results()
  local apply_sql, ok = statement.apply_staged_sql(session, group, from, to), true
  if not err and apply_sql ~= "" then ok, err = session:execute(apply_sql) end
  return ok and not err, err
end

-- Writes a group of rows in chunks, and appends rejected rows to `failures`. A failed chunk is retried at half the
-- size, or up to the row that the error names. Returns the SQL to send next, or nil and an error that no row caused.
local function write_group_in_chunks(writer, group, failures, pending_sql)
  local first_row, chunk_rows, is_indivisible = group.from, CHUNK_ROWS_INITIAL, group.what == "move"
  while first_row <= group.to do
    local last_row = is_indivisible and group.to or math.min(group.to, first_row + chunk_rows - 1)
    local ok, err = write_chunk(writer, group, first_row, last_row, pending_sql)
    if not ok and not errors.is_data_error(err) then return nil, err end
    pending_sql = ok and "release piece; savepoint piece; " or "rollback to piece; "
    local bad_row = not ok and failed_row_of(err, first_row, last_row)
    if ok then
      first_row, chunk_rows = last_row + 1, chunk_rows * 2
    elseif first_row == last_row or is_indivisible or bad_row == first_row then
      failures[#failures + 1] = {
        row = group.part.rows:row(first_row), reason = statement.rejection_reason(group, err) or errors.message_of(err),
      }
      if writer.stop_at_failure then return pending_sql end
      first_row = is_indivisible and last_row + 1 or first_row + 1
    else
      chunk_rows = bad_row and bad_row - first_row or (last_row - first_row + 1) // 2
    end
  end
  return pending_sql
end

local function write_in_chunks(writer, batch_span, groups, failures)
  local ok, err, final_results = begin_transaction(writer, batch_span, "set constraints all immediate")
  if not ok then return nil, err, final_results end
  err = writer.session:discard_results()
  if err then return nil, err end
  local pending_sql = "savepoint piece; "
  for _, group in ipairs(groups) do
    if group.what == "cascade" then
      pending_sql, err, final_results = apply_cascade(writer, group, pending_sql)
      pending_sql = pending_sql and "release piece; savepoint piece; "
    else
      pending_sql, err = write_group_in_chunks(writer, group, failures, pending_sql)
      if err and errors.is_table_error(err) then batch_span.failed_table = group.part.source end
    end
    if not pending_sql then return nil, err, final_results end
    if failures[1] and writer.stop_at_failure then break end
  end
  return commit_batch(writer, batch_span, pending_sql, failures)
end

-- Returns whether a foreign key's action can change further rows. Changes must then keep their order: a merged delete
-- would also remove the rows that referred to the row before the batch, but no longer did when it was deleted.
local function has_cascades(writer, groups)
  for _, group in ipairs(groups) do
    if (group.what == "delete" or group.what == "move") and group.part.target.has_cascades then
      return not replica_role.is_used(writer.handle)
    end
  end
  return false
end

-- Splits the batch into groups of rows, and writes them with `write_groups`: write_whole_batch() or write_in_chunks().
local function group_and_write_rows(writer, write_groups, batch_span, in_order)
  local row_groups, rejected, code = writer.tables:take(writer.batch, in_order)
  if not row_groups then return nil, nil, { nil, rejected, code } end
  if in_order ~= "moves" and has_cascades(writer, row_groups) then
    return group_and_write_rows(writer, write_groups, batch_span, "moves")
  end
  writer.failures = table.move(rejected, 1, #rejected, 1, {})
  writer.stop_at_failure, writer.has_changes = row_groups.waits, row_groups.has_changes
  local targets <const> = {}
  for _, group in ipairs(row_groups) do
    local target <const> = group.part and group.part.target
    if target and not targets[target] then targets[#targets + 1], targets[target] = target, true end
    if in_order == "moves" and group.what == "delete" and target.follows_deletes then group.may_miss = true end
  end
  writer.targets, writer.before_sql, writer.after_sql = targets, constraints.lift_sql(writer.session, writer.lifted)
  if writer.has_changes then
    local ok <const>, message, err_code = constraints.suspend_actions(writer.handle, targets)
    if ok == nil then return nil, nil, { nil, message, err_code } end
    local start_sql <const>, check_sql, check_code = constraints.check_actions_sql(writer.handle, row_groups)
    if not start_sql then return nil, nil, { nil, check_sql, check_code } end
    local before_sql <const>, after_sql <const> = replica_role.bypass_triggers_sql(writer.handle, targets)
    writer.before_sql = writer.before_sql .. before_sql .. start_sql
    writer.after_sql = check_sql .. writer.after_sql .. after_sql
  end
  writer.staging_sql = create_staging_tables_sql(writer.session, row_groups)
  return write_groups(writer, batch_span, row_groups, writer.failures)
end

local function write_again(writer, ...)
  roll_back(writer.session)
  return group_and_write_rows(writer, ...)
end

local function is_rejected_change(writer, err) return err and errors.is_data_error(err) and writer.has_changes end

local function write_in_any_order(writer, batch_span)
  local ok, err, final_results = group_and_write_rows(writer, write_whole_batch, batch_span)
  if is_rejected_change(writer, err) then
    ok, err, final_results = write_again(writer, write_whole_batch, batch_span, true)
  end
  if is_rejected_change(writer, err) and (err.state == UNIQUE_VIOLATION or err.state == EXCLUSION_VIOLATION) then
    return write_again(writer, write_whole_batch, batch_span, "reinserted")
  end
  return ok, err, final_results
end

local function write_despite_constraints(writer, batch_span)
  while true do
    local ok <const>, err, final_results = write_in_any_order(writer, batch_span)
    if not is_rejected_change(writer, err) then return ok, err, final_results end
    roll_back(writer.session)
    local is_suspended <const>, message, code =
      constraints.suspend_violated(writer.handle, writer.targets, err, writer.lifted)
    if is_suspended == nil then return nil, nil, { nil, message, code } end
    if not is_suspended then return nil, err end
  end
end

--- Writes a batch. Returns the same values as a destination connector's write() function.
---@param writer connectors.postgres.writer
---@param batch_span { part: string, from: table?, to: table, identity: string?, failed_table: string? }
---@return boolean? ok
---@return any
---@return any
function M.write(writer, batch_span)
  writer.lifted = {}
  local ok, err, final_results = write_despite_constraints(writer, batch_span)
  if err and (errors.is_data_error(err) or writer.has_changes and errors.is_table_error(err)) then
    writer.lifted = {}
    ok, err, final_results = write_again(writer, write_in_chunks, batch_span, writer.has_changes)
  end
  if ok then return true, writer.failures end
  roll_back(writer.session)
  if final_results then return final_results[1], final_results[2], final_results[3] end
  return nil, errors.explain(err)
end

return M
