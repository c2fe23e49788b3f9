-- Suspends constraints that valid changes violate on the way, for a user who cannot bypass them (replica_role.lua).
-- The source's constraints hold only between its transactions, and only when all tables have been copied.
--
-- If a batch ends in such a state, it drops a constraint that it violates and adds it again, in its own transaction.
-- Otherwise, the constraint is dropped in a transaction that stores its definition in mycorrizal_positions, and is
-- restored after the next batch that ends in such a state. A foreign key is then added as NOT VALID and validated, so
-- that the user can repair or drop one that the rows violate.

local action_check <const> = require "connectors.postgres.action_check"
local described_table <const> = require "mycorrizal.connector.described_table"
local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"
local positions <const> = require "connectors.postgres.positions"
local replica_role <const> = require "connectors.postgres.replica_role"
local table_name <const> = require "connectors.postgres.table_name"

local M <const> = {}

local NOTE_PREFIX <const> = "\tconstraint "
local INSUFFICIENT_PRIVILEGE <const> = "42501"

---@class connectors.postgres.constraint
---@field table string Quoted, like `name`.
---@field name string
---@field definition string
---@field comment string?
---@field is_partitioned boolean
---@field is_added boolean? It exists again, but has not been validated.

-- Selects the constraints that meet a condition, in which `tables` has some tables and their partitions. The user must
-- be able to drop and add them.
local CONSTRAINTS_SQL <const> = [[
with listed(id) as (select unnest(array[%s]::regclass[])),
  tables as (select id from listed union select relid from listed, pg_partition_tree(id))
select format('%%s.%%I', relnamespace::regnamespace, relname), quote_ident(conname), pg_get_constraintdef(k.oid),
  obj_description(k.oid, 'pg_constraint'), relkind = 'p'
from pg_constraint k join pg_class c on c.oid = conrelid
where conparentid = 0 and (conrelid in (table tables) or confrelid in (table tables)) and pg_has_role(relowner, 'usage')
  and case contype when 'f' then has_table_privilege(confrelid, 'references') else contype <> 't' and condeferrable end
  and %s]]

local IS_FOREIGN_KEY <const> = "contype = 'f'"

-- An error message is localized, but has the name of the constraint, or of its counterpart in a partition.
local IS_NAMED_IN <const> = [[exists (with recursive family as (select k.oid, k.conname
    union select p.oid, p.conname from pg_constraint p join family on p.conparentid = family.oid)
  select from family where strpos(%s, conname) > 0)]]

-- The source sends the effects of an action too, and these find a row without a key only if it is still unchanged.
local CHANGES_KEYLESS_ROWS <const> = [[contype = 'f' and not (confdeltype in ('a', 'r') and confupdtype in ('a', 'r'))
  and not exists (select from pg_index
    where indrelid = conrelid and (indisprimary or indisreplident) and indimmediate and not exists (
      select from pg_attribute where attrelid = conrelid and attnum = any (indkey) and attgenerated <> ''))]]

local STATE_SQL <const> = [[select to_regclass(%s) is not null, exists (select from pg_constraint
  where conrelid = to_regclass(%s) and quote_ident(conname) = %s), obj_description(to_regclass(%s), 'pg_class')]]

-- ── Finding constraints ──

local function list_constraints(session, table_ids, condition)
  local rows <const>, message, code = session:query(CONSTRAINTS_SQL:format(table.concat(table_ids, ", "), condition))
  for i, row in ipairs(rows or {}) do
    rows[i] = { table = row[1], name = row[2], definition = row[3], comment = row[4], is_partitioned = row[5] == "t" }
  end
  return rows, message, code
end

-- Returns an SQL expression for the OID of each table.
local function ids_of(session, names)
  local ids <const> = {}
  for i, name in ipairs(names) do
    local resolved <const>, message, code = table_name.resolve(session, name)
    if not resolved then return nil, message, code end
    ids[i] = ("to_regclass(%s)"):format(session:quote_text(resolved.sql))
  end
  return ids
end

local function part_of(constraint) return ("%s%s %s"):format(NOTE_PREFIX, constraint.table, constraint.name) end

local function needs_validation(constraint)
  return constraint.definition:find "^FOREIGN KEY" and not constraint.definition:find " NOT VALID$"
end

local function drop_sql(constraint)
  return ("alter table %s drop constraint %s; "):format(constraint.table, constraint.name)
end

local function add_sql(session, constraint, suffix)
  return ("alter table %s add constraint %s %s%s; comment on constraint %s on %s is %s; "):format(
    constraint.table, constraint.name, constraint.definition, suffix, constraint.name, constraint.table,
    constraint.comment and session:quote_text(constraint.comment) or "null")
end

-- ── Suspending constraints for several batches ──

local function read_notes(handle)
  local rows <const>, message, code = handle.session:query(
    ("select part, source from mycorrizal_positions where %s and part like '%s%%'"):format(
      handle.owner.where, NOTE_PREFIX))
  if not rows then return nil, message, code end
  local notes <const> = {}
  for _, row in ipairs(rows) do notes[row[1]] = json.decode(row[2]) end
  return notes
end

-- Runs `sql` and stores a constraint's note. Returns false if the stored position is at neither end of the batch.
-- If the SQL fails, the fourth result is the server's error.
local function alter_with_note(handle, sql, constraint)
  local session <const> = handle.session
  local verdict, message, code = positions.begin(session, handle.owner, handle.tables.at)
  local ok, err = verdict and verdict ~= "elsewhere", nil
  if ok then
    ok, err = session:execute(
      sql .. positions.note_sql(session, handle.owner, part_of(constraint), json.encode(constraint)) .. "; commit")
    if not ok then message, code = errors.explain(err) end
  end
  if ok then return true end
  if not session.closed then session:query "rollback" end
  return ok, message, code, err
end

local function suspend(handle, constraints, until_text)
  if not constraints[1] then return true end
  local notes <const>, message, code = read_notes(handle)
  if not notes then return nil, message, code end
  handle.session.has_all_constraints = nil
  for _, found in ipairs(constraints) do
    local constraint <const> = notes[part_of(found)] or found
    constraint.is_added = nil
    handle.context.log("info", ("dropping the constraint %s of table %s until %s: %s"):format(
      constraint.name, constraint.table, until_text, constraint.definition))
    local ok <const>, err, err_code = alter_with_note(handle, drop_sql(constraint), constraint)
    if not ok then return ok, err, err_code end
  end
  return true
end

-- Returns whether the rows, the keys or the types that have come from the source contradict a constraint.
local function is_outdated(err)
  return err and (errors.is_data_error(err) or (err.state or ""):find "^42" and err.state ~= INSUFFICIENT_PRIVILEGE)
end

local function give_up(handle, constraint)
  local ok <const>, message, code = handle.session:query(
    ("alter table %s drop constraint if exists %s"):format(constraint.table, constraint.name))
  if not ok then return nil, message, code end
  handle.context.log("warn",
    described_table.dropped("constraint " .. constraint.name, constraint.table, constraint.definition))
  return true
end

local function restore_constraint(handle, constraint)
  local session <const>, table_sql <const> = handle.session, handle.session:quote_text(constraint.table)
  local rows, message, code =
    session:query(STATE_SQL:format(table_sql, table_sql, session:quote_text(constraint.name), table_sql))
  if not rows then return nil, message, code end
  local ok, exists, err = true, rows[1][2] == "t", nil
  if rows[1][1] == "t" and not exists and not constraint.is_added then
    handle.context.log("info", ("restoring the constraint %s of table %s"):format(constraint.name, constraint.table))
    local suffix <const> = needs_validation(constraint) and not constraint.is_partitioned and " not valid" or ""
    constraint.is_added, exists = true, true
    ok, message, code, err = alter_with_note(handle, add_sql(session, constraint, suffix), constraint)
  end
  if ok and exists and needs_validation(constraint) then
    ok, err = session:execute(("alter table %s validate constraint %s"):format(constraint.table, constraint.name))
    if not ok then message, code = errors.explain(err) end
  end
  if not ok and is_outdated(err) and described_table.origin(rows[1][3] or nil) then
    ok, message, code = give_up(handle, constraint)
  end
  if ok then return positions.forget(session, handle.owner, { part_of(constraint) }) end
  if ok == false then return false end
  return nil, ("cannot restore the constraint %s of table %s: %s. Correct the tables, or give up the constraint with: "
    .. "alter table %s drop constraint if exists %s; delete from mycorrizal_positions where substr(part, 2) = %s")
    :format(constraint.name, constraint.table, message, constraint.table, constraint.name,
      session:quote_text(part_of(constraint):sub(2))),
    code == "EINVAL" and "ERANGE" or code
end

--- Restores the suspended constraints, if they must hold after the batch that has just been committed.
---@param handle myco.sql_writer.handle
---@return true?
---@return string? message
---@return string? code
function M.restore(handle)
  local at <const> = handle.tables.at
  if handle.session.has_all_constraints or not at.copy_states or at.splits_transaction then return true end
  for _, state in pairs(at.copy_states) do
    if state ~= "done" then return true end
  end
  local notes <const>, message, code = read_notes(handle)
  if not notes then return nil, message, code end
  if next(notes) then handle.tables:forget() end
  for _, constraint in pairs(notes) do
    local ok <const>, err, err_code = restore_constraint(handle, constraint)
    if not ok then return ok == false or nil, err, err_code end
  end
  handle.session.has_all_constraints = true
  return true
end

--- Drops the foreign keys that would apply to the copies of some tables.
---@param handle myco.sql_writer.handle
---@param copied_tables string[] The tables whose copies have become unfinished since the last call.
---@return boolean? ok False if the batch is not the next one.
---@return string? message
---@return string? code
function M.suspend_during_copies(handle, copied_tables)
  if replica_role.is_used(handle) then return true end
  local session <const> = handle.session
  local rows, message, code = session:query "select 1 from pg_constraint where contype = 'f' limit 1"
  if not rows or not rows[1] then return rows and true, message, code end
  rows, message, code = ids_of(session, copied_tables)
  if rows then rows, message, code = list_constraints(session, rows, IS_FOREIGN_KEY) end
  if not rows then return nil, message, code end
  handle.tables:forget()
  return suspend(handle, rows, "the tables have been copied")
end

-- ── Suspending constraints for a batch ──

local function splits_transaction(handle)
  return handle.tables.at.copy_states and handle.tables.at.splits_transaction
end

local function suspend_in_transaction(handle, constraints)
  return suspend(handle, constraints, "the source's transaction has been applied")
end

--- Drops the foreign keys whose actions could change rows without a key before a later batch applies the same changes.
---@param handle myco.sql_writer.handle
---@param targets connectors.postgres.target[] The tables that the batch writes to.
---@return boolean? ok False if the batch is not the next one.
---@return string? message
---@return string? code
function M.suspend_actions(handle, targets)
  if not splits_transaction(handle) or replica_role.is_used(handle) then return true end
  local session <const>, parent_ids <const> = handle.session, {}
  for _, target in ipairs(targets) do parent_ids[#parent_ids + 1] = target.has_cascades and target.id or nil end
  if not parent_ids[1] then return true end
  local rows, message, code = list_constraints(session, parent_ids, CHANGES_KEYLESS_ROWS)
  if not rows or not rows[1] then return rows and true, message, code end
  rows, message, code = ids_of(session, handle.tables.shadows:table_names())
  if not rows then return nil, message, code end
  rows, message, code = list_constraints(session, parent_ids,
    ("%s and conrelid in (%s)"):format(CHANGES_KEYLESS_ROWS, table.concat(rows, ", ")))
  if not rows then return nil, message, code end
  return suspend_in_transaction(handle, rows)
end

--- Returns the SQL that starts and ends the check of a batch's foreign key actions. See action_check.lua.
---@param handle myco.sql_writer.handle
---@param groups myco.workflow.tables.group[]
---@return string? before_sql
---@return string? after_sql Or an error message.
---@return string? code
function M.check_actions_sql(handle, groups)
  local session <const>, copy_states <const> = handle.session, handle.tables.at.copy_states
  local is_needed <const> = copy_states and not handle.options.triggers and action_check.is_needed(groups)
  if not is_needed or replica_role.is_used(handle) then return "", "" end
  if (session.copied_tables or {}).copy_states ~= copy_states then
    local ids <const>, message, code = ids_of(session, handle.tables.shadows:table_names())
    if not ids then return nil, message, code end
    session.copied_tables = { copy_states = copy_states, ids = ids }
  end
  return action_check.sql(session, session.copied_tables.ids, groups)
end

--- Suspends the constraints that may have caused an error: for several batches, or by adding them to `lifted`.
---@param handle myco.sql_writer.handle
---@param targets connectors.postgres.target[] The tables that the batch writes to.
---@param err table
---@param lifted connectors.postgres.constraint[] The constraints that the batch's transaction drops and adds again.
---@return boolean? is_suspended False if there is no further such constraint.
---@return string? message
---@return string? code
function M.suspend_violated(handle, targets, err, lifted)
  if replica_role.is_used(handle) then return false end
  local session <const>, ids <const> = handle.session, {}
  for i, target in ipairs(targets) do ids[i] = target.id end
  local constraints <const>, message, code = list_constraints(session, ids,
    err.state:find "^23" and IS_NAMED_IN:format(session:quote_text(err.message)) or CHANGES_KEYLESS_ROWS)
  if not constraints or not constraints[1] then return constraints and false, message, code end
  if splits_transaction(handle) then return suspend_in_transaction(handle, constraints) end
  local is_lifted <const>, count <const> = {}, #lifted
  for _, constraint in ipairs(lifted) do is_lifted[part_of(constraint)] = true end
  for _, constraint in ipairs(constraints) do
    if not is_lifted[part_of(constraint)] then lifted[#lifted + 1] = constraint end
  end
  return #lifted > count
end

--- Returns the SQL that drops constraints at the start of a transaction, and the SQL that adds them at its end.
---@param session connectors.postgres.session
---@param lifted connectors.postgres.constraint[]
---@return string before_sql
---@return string after_sql
function M.lift_sql(session, lifted)
  local drops <const>, additions <const> = {}, { lifted[1] and "set constraints all immediate; " }
  for i, constraint in ipairs(lifted) do
    drops[i], additions[i + 1] = drop_sql(constraint), add_sql(session, constraint, "")
  end
  return table.concat(drops), table.concat(additions)
end

return M
