-- Suspends the foreign keys of tables that are being copied, for a user who cannot bypass them (replica_role.lua).
-- Tables are copied one after another while they change, so their references do not hold until all copies have ended.
--
-- A foreign key is dropped in the transaction that stores its definition in mycorrizal_positions. After the copies, it
-- is added as NOT VALID and then validated, so that the user can repair or drop a foreign key that the rows violate.

local json <const> = require "mycorrizal.json"
local positions <const> = require "connectors.postgres.positions"
local replica_role <const> = require "connectors.postgres.replica_role"
local table_name <const> = require "connectors.postgres.table_name"

local M <const> = {}

local NOTE_PREFIX <const> = "\tforeign key "

-- Selects the foreign keys from and to some tables or their partitions, and whether the user may drop and add them.
local FOREIGN_KEYS_SQL <const> = [[
with copied as (select to_regclass(name) as id from unnest(array[%s]) name),
  tables as (select id from copied union select relid from copied, pg_partition_tree(id))
select format('%%s.%%I', relnamespace::regnamespace, relname), quote_ident(conname), pg_get_constraintdef(k.oid),
  obj_description(k.oid, 'pg_constraint'), relkind = 'p',
  pg_has_role(relowner, 'usage') and has_table_privilege(confrelid, 'references')
from pg_constraint k join pg_class c on c.oid = conrelid
where contype = 'f' and conparentid = 0 and (conrelid in (table tables) or confrelid in (table tables))]]

local STATE_SQL <const> = [[select to_regclass(%s) is not null, exists (select from pg_constraint
  where conrelid = to_regclass(%s) and quote_ident(conname) = %s)]]

local function store_note(handle, part, foreign_key)
  return positions.note_sql(handle.session, handle.owner, part, json.encode(foreign_key))
end

local function read_notes(handle)
  local rows <const>, message, code = handle.session:query(
    ("select part, source from mycorrizal_positions where %s and part like '%s%%'"):format(
      handle.owner.where, NOTE_PREFIX))
  if not rows then return nil, message, code end
  local notes <const> = {}
  for _, row in ipairs(rows) do notes[row[1]] = json.decode(row[2]) end
  return notes
end

local function list_foreign_keys(session, copied_tables)
  local rows <const>, message, code = session:query "select 1 from pg_constraint where contype = 'f' limit 1"
  if not rows or not rows[1] then return rows, message, code end
  local names <const> = {}
  for i, name in ipairs(copied_tables) do
    local resolved <const>, err, err_code = table_name.resolve(session, name)
    if not resolved then return nil, err, err_code end
    names[i] = session:quote_text(resolved.sql)
  end
  return session:query(FOREIGN_KEYS_SQL:format(table.concat(names, ", ")))
end

local function suspend(handle, notes, row, transact)
  local part <const> = ("%s%s %s"):format(NOTE_PREFIX, row[1], row[2])
  local foreign_key <const> = notes[part]
    or { table = row[1], name = row[2], definition = row[3], comment = row[4], is_partitioned = row[5] == "t" }
  foreign_key.is_added = nil
  handle.context.log("info", ("dropping the foreign key %s of table %s until the tables have been copied: %s")
    :format(foreign_key.name, foreign_key.table, foreign_key.definition))
  return transact(function()
    return handle.session:query(("alter table %s drop constraint %s; %s"):format(
      foreign_key.table, foreign_key.name, store_note(handle, part, foreign_key)))
  end)
end

local function add_again(handle, part, foreign_key)
  local session <const>, definition <const> = handle.session, foreign_key.definition
  local is_deferred <const> = not foreign_key.is_partitioned and not definition:find " NOT VALID$"
  foreign_key.is_added = true
  return session:query(("alter table %s add constraint %s %s%s; comment on constraint %s on %s is %s; %s"):format(
    foreign_key.table, foreign_key.name, definition, is_deferred and " not valid" or "", foreign_key.name,
    foreign_key.table, foreign_key.comment and session:quote_text(foreign_key.comment) or "null",
    store_note(handle, part, foreign_key)))
end

local function restore(handle, part, foreign_key, transact)
  local session <const>, table_sql <const> = handle.session, handle.session:quote_text(foreign_key.table)
  local rows, message, code =
    session:query(STATE_SQL:format(table_sql, table_sql, session:quote_text(foreign_key.name)))
  if not rows then return nil, message, code end
  local ok, exists = true, rows[1][2] == "t"
  if rows[1][1] == "t" and not exists and not foreign_key.is_added then
    handle.context.log("info", ("restoring the foreign key %s of table %s"):format(foreign_key.name, foreign_key.table))
    ok, message, code = transact(function() return add_again(handle, part, foreign_key) end)
    exists = true
  end
  if ok and exists and not foreign_key.definition:find " NOT VALID$" then
    ok, message, code =
      session:query(("alter table %s validate constraint %s"):format(foreign_key.table, foreign_key.name))
  end
  if ok then return positions.forget(session, handle.owner, { part }) end
  if ok == false then return false end
  return nil, ("cannot restore the foreign key %s of table %s after the copy: %s. Correct the rows, or give up the "
    .. "foreign key with: delete from mycorrizal_positions where part = %s"):format(
    foreign_key.name, foreign_key.table, message, session:quote_text(part)), code == "EINVAL" and "ERANGE" or code
end

--- Drops the foreign keys that would apply to the copies of some tables, or restores all when the copies are done.
---@param handle myco.sql_writer.handle
---@param copied_tables string[] The tables whose copies have become unfinished since the last call.
---@param are_all_done boolean
---@param transact fun(work: function): boolean?, string?, string?
---@return any ok False if the batch is not the next one.
---@return string? message
---@return string? code
function M.suspend_during_copies(handle, copied_tables, are_all_done, transact)
  if not are_all_done and (not copied_tables[1] or replica_role.is_used(handle)) then return true end
  local notes, message, code = read_notes(handle)
  local ok, rows = notes and true, {}
  if ok and copied_tables[1] then rows, message, code = list_foreign_keys(handle.session, copied_tables) end
  if not ok or not rows then return nil, message, code end
  for _, row in ipairs(rows) do
    if ok and row[6] == "t" then ok, message, code = suspend(handle, notes, row, transact) end
  end
  for part, foreign_key in pairs(are_all_done and notes or {}) do
    if ok then ok, message, code = restore(handle, part, foreign_key, transact) end
  end
  if rows[1] or next(notes) then handle.tables:forget() end
  return ok, message, code
end

return M
