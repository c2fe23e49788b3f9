-- Stores a workflow's source positions in MySQL, in the transaction that writes the rows, so that each record takes
-- effect once. The row whose part is '' holds the current writer's epoch, as in postgres/positions.lua. A transaction
-- locks that row first, and then reads the position with a locking read, which sees everything committed meanwhile.

local core <const> = require "mycorrizal.core"
local errors <const> = require "connectors.mysql.errors"
local json <const> = require "mycorrizal.json"
local positions <const> = require "mycorrizal.connector.positions"

local M <const> = {}

-- `part` (a source's file or partition) can be too long for an index, so the key uses its hash, in the column `number`.
M.CREATE_TABLE_SQL = [[create table if not exists mycorrizal_positions (home varchar(190), workflow varchar(190),
  edge varchar(190), number char(64), part text not null, epoch bigint not null, position longtext, source text,
  changed timestamp(3) not null default current_timestamp(3) on update current_timestamp(3),
  primary key (home, workflow, edge, number)) engine = InnoDB character set utf8mb4 collate utf8mb4_bin]]

local function part_hash_sql(session, part) return ("sha2(%s, 256)"):format(session:quote_text(part)) end
local OWNER_ROW_CONDITION <const> = "number = sha2('', 256)"

local function ensure_table(session)
  local rows, err = session:execute("select 1 from information_schema.tables where table_schema = database() "
    .. "and table_name = 'mycorrizal_positions'")
  if rows and rows[1] then return true end
  if rows then rows, err = session:execute(M.CREATE_TABLE_SQL) end
  if rows then return true end
  local message, code = errors.explain(err)
  if code == "EDENIED" then
    message = message .. "; ask the database owner to run: " .. M.CREATE_TABLE_SQL:gsub("%s+", " ")
  end
  return nil, message, code
end

--- Records this instance as the destination's writer, fencing those with a lower epoch. Returns the stored positions.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param must_reset boolean? Discard the stored positions.
---@return table<string, table>?
---@return string? message
---@return string? code
function M.take(session, owner, must_reset)
  local ok, message, code = ensure_table(session)
  if not ok then return nil, message, code end
  local rows, err = session:execute(([[insert into mycorrizal_positions (home, workflow, edge, number, part, epoch)
    values (%s, sha2('', 256), '', %d) on duplicate key update part = ''; start transaction;
    select epoch from mycorrizal_positions where %s and %s for update]]):format(
    owner.key, owner.epoch, owner.where, OWNER_ROW_CONDITION))
  if not rows then return nil, errors.explain(err) end
  message, code = positions.fenced(owner, math.tointeger(tonumber(rows[1] and rows[1][1])) or 0, true)
  if message then
    session:execute "rollback"
    return nil, message, code
  end
  local reset_sql = must_reset
    and ("update mycorrizal_positions set position = null, source = null where %s;"):format(owner.where) or ""
  return positions.decode(session:query(([[update mycorrizal_positions set epoch = %d where %s and %s; %s
    select part, position from mycorrizal_positions where %s and position is not null; commit]]):format(
    owner.epoch, owner.where, OWNER_ROW_CONDITION, reset_sql, owner.where)))
end

--- Begins a transaction, and compares the stored position with the batch's to decide whether to write the batch.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param at { part: string, from: table?, to: table }
---@return "go"|"done"|"elsewhere"|nil
---@return any position or message
---@return string? code
function M.begin(session, owner, at)
  local owner_rows, err = session:execute(
    ("start transaction; select epoch from mycorrizal_positions where %s and %s for update")
      :format(owner.where, OWNER_ROW_CONDITION))
  if not owner_rows then return nil, errors.explain(err) end
  local position_rows
  position_rows, err = session:execute(
    ("select position from mycorrizal_positions where %s and number = %s for update"):format(
      owner.where, part_hash_sql(session, at.part)))
  if not position_rows then return nil, errors.explain(err) end
  return positions.verdict(owner, owner_rows[1] and owner_rows[1][1], position_rows[1] and position_rows[1][1], at)
end

--- Stores the batch's end position, and commits the transaction.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param at { part: string, to: table, identity: string? }
---@return any done
---@return string? message
---@return string? code
function M.commit(session, owner, at)
  core.fault "mysql.committing"
  return session:query(([[insert into mycorrizal_positions
    (home, workflow, edge, number, part, epoch, position, source) values (%s, %s, %s, %d, %s, %s)
    on duplicate key update epoch = values(epoch), position = values(position), source = values(source);
    commit]]):format(
    owner.key, part_hash_sql(session, at.part), session:quote_text(at.part), owner.epoch,
    session:quote_text(json.encode(at.to)), at.identity and session:quote_text(at.identity) or "null"))
end

--- Records which source table feeds the table `name`, unless one is recorded already. Returns the recorded one.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param name string
---@param source string
---@return string? source
---@return string? message
---@return string? code
function M.claim(session, owner, name, source)
  local quoted_part <const> = session:quote_text("\ttable " .. name)
  local part_sql <const> = ("if(@@lower_case_table_names, lower(%s), %s)"):format(quoted_part, quoted_part)
  local rows <const>, err = session:execute(([[insert into mycorrizal_positions
    (home, workflow, edge, number, part, epoch, source) values (%s, sha2(%s, 256), %s, %d, %s)
    on duplicate key update source = coalesce(source, values(source));
    select source from mycorrizal_positions where %s and number = sha2(%s, 256)]]):format(
    owner.key, part_sql, part_sql, owner.epoch, session:quote_text(source), owner.where, part_sql))
  if not rows then return nil, errors.explain(err) end
  return rows[1][1]
end

--- Records in the positions table that the workflow has created a table. Returns false if that was already recorded.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param name string
---@return boolean?
---@return string? message
---@return string? code
function M.record_creation(session, owner, name)
  local part_name <const> = "\tcreated " .. name
  local rows, err = session:execute(
    ("select 1 from mycorrizal_positions where %s and number = %s"):format(owner.where,
      part_hash_sql(session, part_name)))
  if not rows then return nil, errors.explain(err) end
  if rows[1] then return false end
  rows, err = session:execute(([[insert into mycorrizal_positions (home, workflow, edge, number, part, epoch)
    values (%s, %s, %s, %d) on duplicate key update epoch = epoch]]):format(
    owner.key, part_hash_sql(session, part_name), session:quote_text(part_name), owner.epoch))
  if not rows then return nil, errors.explain(err) end
  return true
end

--- Returns the SQL that stores a note: a row of the positions table that has a text instead of a position.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param part string
---@param text string?
---@return string sql
function M.note_sql(session, owner, part, text)
  return ([[insert into mycorrizal_positions (home, workflow, edge, number, part, epoch, source)
    values (%s, %s, %s, %d, %s) on duplicate key update source = values(source)]]):format(owner.key,
    part_hash_sql(session, part), session:quote_text(part), owner.epoch, text and session:quote_text(text) or "null")
end

--- Deletes the positions of files or partitions that the source no longer has, unless a newer writer stored them.
---@param session connectors.mysql.session
---@param owner myco.workflow.position_owner
---@param parts string[]
---@return any done
---@return string? message
---@return string? code
function M.forget(session, owner, parts)
  local part_hashes <const> = {}
  for i, part in ipairs(parts) do part_hashes[i] = part_hash_sql(session, part) end
  return session:query(
    ("delete from mycorrizal_positions where %s and epoch <= %d and number in (%s)"):format(
      owner.where, owner.epoch, table.concat(part_hashes, ", ")))
end

return M
