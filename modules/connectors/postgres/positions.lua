-- Stores a workflow's source positions in PostgreSQL, in the transaction that writes the rows (exactly-once).
--
--     home  │ workflow │ edge     │ part        │ epoch │ position
--     9f2c… │ orders   │ postgres │             │ 7     │              the current writer
--     9f2c… │ orders   │ postgres │ orders.log  │ 7     │ {"offset":4711, …}
--
-- Each transaction locks the writer's row. A session that its client has lost may still hold that lock and still
-- commit, so the next transaction reads the position only after it has acquired the lock.

local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"
local positions <const> = require "mycorrizal.connector.positions"
local shadow_tables <const> = require "mycorrizal.connector.shadow_tables"

local M <const> = {}

local CREATE_TABLE_SQL <const> = [[
create table if not exists mycorrizal_positions (home text, workflow text, edge text, part text,
  epoch bigint not null, position json, source text, changed timestamptz not null default now(),
  primary key (home, workflow, edge, part))]]

local function ensure_table(session)
  local rows, err = session:execute("select 1 from pg_class where oid = to_regclass('mycorrizal_positions')")
  if rows and #rows > 0 then return true end
  if rows then rows, err = session:execute(CREATE_TABLE_SQL) end
  if rows or err.state == "23505" or err.state == "42P07" then return true end -- Or another session just created it.
  local message, code = errors.explain(err)
  if err.state == "42501" then
    message = message .. "; ask the database owner to run: " .. CREATE_TABLE_SQL:gsub("%s+", " ")
  end
  return nil, message, code
end

-- Ends a transaction that has failed, so that the session can be used again. Returns nil and the error.
local function roll_back(session, message, code)
  if not session.closed then session:execute("rollback") end
  return nil, message, code
end

-- A former writer that froze in the middle of a COPY holds its lock for as long as its connection stays open, because
-- no timeout of the server applies. Ending its session only rolls back its transaction.
local function end_former_writer(session, owner)
  return session:query(([[select pg_terminate_backend(pid) from pg_stat_activity
    where usename = current_user and application_name = current_setting('application_name') and backend_xid =
      (select xmax from mycorrizal_positions where %s and part = '' and epoch <= %d)]])
    :format(owner.where, owner.epoch))
end

--- Records this instance as the destination's writer, fencing those with a lower epoch. Returns the stored positions.
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param must_reset boolean? Discard the stored positions.
---@return table<string, table>?
---@return string? message
---@return string? code
function M.take(session, owner, must_reset)
  local ok, message, code = ensure_table(session)
  if not ok then return nil, message, code end
  local rows, err = session:execute(([[insert into mycorrizal_positions (home, workflow, edge, part, epoch)
    values (%s, '', %d) on conflict do nothing;
    begin; select epoch from mycorrizal_positions where %s and part = '' for update]]):format(
    owner.key, owner.epoch, owner.where))
  if not rows then
    message, code = select(2, roll_back(session, errors.explain(err)))
    if code ~= "EBUSY" then return nil, message, code end
    local ended <const>, end_error <const> = end_former_writer(session, owner)
    return nil, ended and message or ("%s; cannot end that session: %s"):format(message, end_error), code
  end
  message, code = positions.fenced(owner, math.tointeger(tonumber(rows[1] and rows[1][1])) or 0, true)
  if message then return roll_back(session, message, code) end
  local reset_sql = must_reset and ([[update mycorrizal_positions set position = null,
    source = case when not %s then source end where %s;]]):format(shadow_tables.NOTES_CONDITION, owner.where) or ""
  rows, message, code = session:query(("update mycorrizal_positions set epoch = %d, changed = now() where %s and "
    .. "part = ''; %sselect part, position from mycorrizal_positions where %s and position is not null; commit")
    :format(owner.epoch, owner.where, reset_sql, owner.where))
  if not rows then return roll_back(session, message, code) end
  return positions.decode(rows)
end

--- Returns SQL that locks this workflow instance's row, then reads the position of a source part, such as a file. They
--- are separate statements, so that the read sees what was committed during the wait for the lock.
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param part string
---@return string sql
function M.lock_sql(session, owner, part)
  return ("select epoch from mycorrizal_positions where %s and part = '' for update; "
    .. "select position from mycorrizal_positions where %s and part = %s"):format(
    owner.where, owner.where, session:quote_text(part))
end

--- Begins a transaction, and compares the stored position with the batch's. See positions.verdict().
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param at { part: string, from: table?, to: table }
---@return "go"|"done"|"elsewhere"|nil
---@return any position or message
---@return string? code
function M.begin(session, owner, at)
  local rows <const>, message, code = session:query(([[begin isolation level read committed; %s;
    select epoch, (select position from mycorrizal_positions where %s and part = %s)
    from mycorrizal_positions where %s and part = '']]):format(
    M.lock_sql(session, owner, at.part), owner.where, session:quote_text(at.part), owner.where))
  if not rows then return nil, message, code end
  return positions.verdict(owner, rows[1] and rows[1][1], rows[1] and rows[1][2], at)
end

--- Returns the SQL that stores a note: a row of the positions table that has a text instead of a position.
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param part string
---@param text string?
---@return string sql
function M.note_sql(session, owner, part, text)
  return ([[insert into mycorrizal_positions (home, workflow, edge, part, epoch, source) values (%s, %s, %d, %s)
    on conflict (home, workflow, edge, part) do update set source = excluded.source]]):format(
    owner.key, session:quote_text(part), owner.epoch, text and session:quote_text(text) or "null")
end

--- Returns the SQL that stores the batch's end position.
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param at { part: string, to: table, identity: string? }
---@return string sql
function M.store_sql(session, owner, at)
  return ([[insert into mycorrizal_positions (home, workflow, edge, part, epoch, position, source)
    values (%s, %s, %d, %s, %s) on conflict (home, workflow, edge, part) do update set epoch = excluded.epoch,
    position = excluded.position, source = excluded.source, changed = now()]]):format(
    owner.key, session:quote_text(at.part), owner.epoch, session:quote_text(json.encode(at.to)),
    at.identity and session:quote_text(at.identity) or "null")
end

--- Records in the positions table that the workflow has created a table. Returns false if that was already recorded.
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param name string
---@return boolean?
---@return string? message
---@return string? code
function M.record_creation(session, owner, name)
  local rows <const>, err = session:execute(([[insert into mycorrizal_positions (home, workflow, edge, part, epoch)
    values (%s, %s, %d) on conflict do nothing returning 1]]):format(
    owner.key, session:quote_text("\tcreated " .. name), owner.epoch))
  if not rows then return nil, errors.explain(err) end
  return rows[1] ~= nil
end

--- Deletes the positions of files or partitions that the source no longer has, unless a newer writer stored them.
---@param session connectors.postgres.session
---@param owner myco.workflow.position_owner
---@param parts string[]
---@return any done
---@return string? message
---@return string? code
function M.forget(session, owner, parts)
  local quoted_parts = {}
  for i, part in ipairs(parts) do quoted_parts[i] = session:quote_text(part) end
  return session:query(("delete from mycorrizal_positions where %s and epoch <= %d and part in (%s)")
    :format(owner.where, owner.epoch, table.concat(quoted_parts, ", ")))
end

return M
