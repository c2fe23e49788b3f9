-- Stores a workflow's source positions in the SQLite database, in the transaction that writes the rows.

local json <const> = require "mycorrizal.json"
local positions <const> = require "mycorrizal.connector.positions"
local sqlite_session <const> = require "connectors.sqlite.session"

local M <const> = {}

local quote_text <const> = sqlite_session.quote_text

-- The row whose part is '' holds the current writer's epoch. BEGIN IMMEDIATE gives each transaction the write lock.
local CREATE_TABLE_SQL <const> = [[
create table if not exists mycorrizal_positions (home text, workflow text, edge text, part text,
  epoch integer not null, position text, source text, changed text not null default current_timestamp,
  primary key (home, workflow, edge, part)) without rowid]]

local function roll_back_and_fail(session, message, code)
  session:query("rollback")
  return nil, message, code
end

--- Stores this run's epoch, which locks out older writers, and returns the stored positions by source partition.
---@param session connectors.sqlite.session
---@param owner myco.workflow.position_owner
---@param must_reset boolean? Discard the stored positions.
---@return table<string, table>?
---@return string? message
---@return string? code
function M.take(session, owner, must_reset)
  local rows, message, code = session:query(([[begin immediate; %s;
    select epoch from mycorrizal_positions where %s and part = '']]):format(CREATE_TABLE_SQL, owner.where))
  if not rows then return roll_back_and_fail(session, message, code) end
  message, code = positions.fenced(owner, rows[1] and rows[1][1] or 0, true)
  if message then return roll_back_and_fail(session, message, code) end
  local reset_sql = must_reset
    and ("update mycorrizal_positions set position = null, source = null where %s;"):format(owner.where) or ""
  rows, message, code = session:query(([[%s insert into mycorrizal_positions (home, workflow, edge, part, epoch)
    values (%s, '', %d) on conflict do update set epoch = excluded.epoch;
    select part, position from mycorrizal_positions where %s and position is not null; commit]]):format(
    reset_sql, owner.key, owner.epoch, owner.where))
  if not rows then return roll_back_and_fail(session, message, code) end
  return positions.decode(rows)
end

--- Begins a transaction, and compares the stored position with the batch's to decide whether to write the batch.
---@param session connectors.sqlite.session
---@param owner myco.workflow.position_owner
---@param batch_span { part: string, from: table?, to: table }
---@return "go"|"done"|"elsewhere"|nil
---@return any position or message
---@return string? code
function M.begin(session, owner, batch_span)
  local rows, message, code = session:query(([[begin immediate; select epoch,
    (select position from mycorrizal_positions where %s and part = %s)
    from mycorrizal_positions where %s and part = '']]):format(owner.where, quote_text(batch_span.part), owner.where))
  if not rows then return nil, message, code end
  return positions.verdict(owner, rows[1] and rows[1][1], rows[1] and rows[1][2], batch_span)
end

--- Stores the batch's end position, and commits the transaction.
---@param session connectors.sqlite.session
---@param owner myco.workflow.position_owner
---@param batch_span { part: string, to: table, identity: string? }
---@return any done
---@return string? message
---@return string? code
function M.commit(session, owner, batch_span)
  return session:query(([[insert or replace into mycorrizal_positions
    (home, workflow, edge, part, epoch, position, source) values (%s, %s, %d, %s, %s); commit]]):format(
    owner.key, quote_text(batch_span.part), owner.epoch, quote_text(json.encode(batch_span.to)),
    batch_span.identity and quote_text(batch_span.identity) or "null"))
end

--- Assigns the destination table `name` to the source table `source`, unless it is taken. Returns the table's owner.
---@param session connectors.sqlite.session
---@param owner myco.workflow.position_owner
---@param name string
---@param source string
---@return string? source
---@return string? message
---@return string? code
function M.claim(session, owner, name, source)
  local part_sql <const> = ("lower(%s)"):format(quote_text("\ttable " .. name)) -- SQLite ignores the case of names.
  local rows <const>, message, code = session:query(([[insert into mycorrizal_positions
    (home, workflow, edge, part, epoch, source) values (%s, %s, %d, %s)
    on conflict do update set source = coalesce(source, excluded.source);
    select source from mycorrizal_positions where %s and part = %s]]):format(
    owner.key, part_sql, owner.epoch, quote_text(source), owner.where, part_sql))
  if not rows then return nil, message, code end
  return rows[1][1]
end

--- Records in the positions table that the workflow created the table `name`. Returns false if already recorded.
---@param session connectors.sqlite.session
---@param owner myco.workflow.position_owner
---@param name string
---@return boolean?
---@return string? message
---@return string? code
function M.record_creation(session, owner, name)
  local rows <const>, message, code = session:query(([[insert into mycorrizal_positions
    (home, workflow, edge, part, epoch) values (%s, %s, %d) on conflict do nothing; select changes()]]):format(
    owner.key, quote_text("\tcreated " .. name), owner.epoch))
  if not rows then return nil, message, code end
  return rows[1][1] == 1
end

--- Returns the SQL that stores a note: a row of the positions table that has a text instead of a position.
---@param owner myco.workflow.position_owner
---@param part string
---@param text string?
---@return string sql
function M.note_sql(_, owner, part, text)
  return ("insert or replace into mycorrizal_positions (home, workflow, edge, part, epoch, source) values "
    .. "(%s, %s, %d, %s)"):format(owner.key, quote_text(part), owner.epoch, text and quote_text(text) or "null")
end

--- Deletes the positions of partitions that the source no longer has, except those that a newer writer has stored.
---@param session connectors.sqlite.session
---@param owner myco.workflow.position_owner
---@param parts string[]
---@return any done
---@return string? message
---@return string? code
function M.forget(session, owner, parts)
  local quoted_parts = {}
  for i, part in ipairs(parts) do quoted_parts[i] = quote_text(part) end
  return session:query(("delete from mycorrizal_positions where %s and epoch <= %d and part in (%s)")
    :format(owner.where, owner.epoch, table.concat(quoted_parts, ", ")))
end

return M
