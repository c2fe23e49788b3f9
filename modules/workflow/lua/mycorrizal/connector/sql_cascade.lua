-- Repeats foreign key actions in a SQL destination, for a source whose log omits the rows that they change. The source
-- sends a cascade record before the changes of the parent table, which need not exist in the destination:
--
--     { _op = "cascade", _table = "shop.orders", actions = { … }, values = { "7", "8" } }
--
-- `values` has the columns `actions.columns` of each parent row: before the change and, for an update, after it. Each
-- value is a string, in hexadecimal for bytes, or false for NULL.

local cascade_sql <const> = require "mycorrizal.connector.cascade_sql"
local core <const> = require "mycorrizal.core"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local described_table <const> = require "mycorrizal.connector.described_table"
local json <const> = require "mycorrizal.json"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"

local M <const> = {}

---@class myco.sql_cascade.column
---@field name string
---@field type myco.table_schema.type
---@field collation string? The MySQL collation by which the source compares the values.
---@field is_folded boolean? The values are printable ASCII, so it suffices to compare them in lower case.

---@class myco.sql_cascade.key A foreign key. Tables have their names in the source.
---@field parent string
---@field is_parent_read boolean The source also delivers the changes of the parent.
---@field referenced string[] In lower case.
---@field child string
---@field columns myco.sql_cascade.column[]
---@field child_key myco.sql_cascade.column[]? The child's primary key. Required if it is the parent of another key.
---@field on_delete "cascade"|"set"|nil "set" stands for SET NULL.
---@field on_update "cascade"|"set"|nil

---@class myco.sql_cascade.actions
---@field is_update boolean
---@field columns string[] In lower case.
---@field keys myco.sql_cascade.key[] The foreign keys that the change can reach, at any depth.

---@class myco.sql_cascade
---@field what "cascade"
---@field row integer The record's row in its batch.
---@field table string
---@field actions myco.sql_cascade.actions
---@field values (string|false)[]
---@field targets table<string, table[]> The destination tables that hold the rows of each child table.
---@field engine "postgres"|"mysql"|"sqlite"
---@field session any
---@field failed_table string? The child table in which apply() has failed.

local ROWS_PER_STATEMENT <const> = 200

local SQL_ENGINES <const> = { postgres = true, mysql = true, sqlite = true }
local COMPARABLE_TYPES <const> = {
  integer = true, decimal = true, text = true, bytes = true, uuid = true, date = true, timestamp = true,
}
-- The endings of the collations that all versions of MySQL and MariaDB have.
local COMMON_COLLATIONS <const> = { general_ci = true, unicode_ci = true, unicode_520_ci = true, swedish_ci = true }

-- ── For sources ──

--- Returns the kinds of a source's destinations, if all of them receive its records unchanged and can repeat actions.
---@param context table The source's context.
---@return table<string, true>?
function M.find_destinations(context)
  local kinds <const> = {}
  for _, step in ipairs(context.linked and context.linked() or {}) do
    local options <const> = step.options
    if not SQL_ENGINES[step.kind] or not options.changes then return nil end
    if options.columns == "ignore" or table_mapping.merges(options) then return nil end
    for _, upstream in ipairs(step.after) do
      if upstream.role ~= "source" then return nil end
    end
    kinds[step.kind] = true
  end
  return next(kinds) and kinds or nil
end

--- Returns whether destinations of these kinds can find the rows in which a column has a value.
---@param kinds table<string, true>
---@param column myco.table_schema.column
---@param collation string?
---@return boolean|"folded" result "folded" if they can only for printable ASCII without trailing spaces.
function M.can_compare(kinds, column, collation)
  if not COMPARABLE_TYPES[column.type] or column.zone then return false end
  if not collation or collation:find "_bin$" then return true end
  if not kinds.postgres and not kinds.sqlite and COMMON_COLLATIONS[collation:match "_(.*)"] then return true end
  return (column.native or ""):find "^%a*char" ~= nil and cascade_sql.folds_ascii(collation) and "folded"
end

-- ── Repeating the actions ──

-- Returns the foreign keys that pass on a delete in `name`, or an update of the columns `assigned`.
local function keys_of(cascade, name, assigned)
  local keys <const> = {}
  for _, key in ipairs(cascade.actions.keys) do
    local is_affected = not assigned and key.on_delete
    for _, column in ipairs(assigned and key.on_update and key.referenced or {}) do
      is_affected = is_affected or assigned[column] ~= nil
    end
    if key.parent == name and is_affected then keys[#keys + 1] = key end
  end
  return keys
end

-- Returns the values of a row's columns, and whether none of them is NULL.
local function tuple_of(row, names)
  local tuple <const>, is_complete = {}, true
  for i, name in ipairs(names) do tuple[i], is_complete = row[name] or false, is_complete and row[name] end
  return tuple, is_complete
end

local pass_on

-- Reads some of the child rows that meet a condition. Returns their primary keys, and their changes for pass_on().
local function read_rows(cascade, target, key, next_keys, condition, assigned)
  local columns <const> = { table.unpack(key.child_key) }
  for _, next_key in ipairs(next_keys) do
    for i, name in ipairs(next_key.referenced) do
      table.insert(columns, { name = name, type = next_key.columns[i].type })
    end
  end
  local expressions <const>, changes <const> = {}, {}
  for i, column in ipairs(columns) do expressions[i] = cascade_sql.value(cascade, target, column) end
  local rows <const>, message, code = cascade.session:query(("select %s from %s where %s limit %d"):format(
    table.concat(expressions, ", "), cascade_sql.table(cascade, target), condition, ROWS_PER_STATEMENT))
  if not rows then return nil, message, code end
  for n, row in ipairs(rows) do
    local old <const> = {}
    for i, column in ipairs(columns) do old[column.name:lower()] = row[i] end
    changes[n] = { old = old, new = assigned and merge_tables(old, assigned) }
  end
  return rows, changes
end

-- Deletes the child rows that refer to one of the tuples or, if `values` is set, makes them refer to those instead.
local function change_rows(cascade, target, key, tuples, values)
  local assigned <const> = values and {}
  for i, column in ipairs(values and key.columns or {}) do assigned[column.name:lower()] = values[i] or false end
  local condition <const> = cascade_sql.condition(cascade, target, key.columns, tuples)
  local statement <const> = cascade_sql.change(cascade, target, key, values)
  local next_keys <const> = keys_of(cascade, key.child, assigned)
  if not next_keys[1] then return cascade.session:query(("%s where %s"):format(statement, condition)) end
  local previous_rows
  repeat
    local rows <const>, changes, code = read_rows(cascade, target, key, next_keys, condition, assigned)
    if not rows or not rows[1] then return rows, changes, code end
    local these_rows <const> = cascade_sql.condition(cascade, target, key.child_key, rows)
    if these_rows == previous_rows then
      return nil, ("the rows of table %s do not change: check its triggers and rules"):format(target.table), "EINVAL"
    end
    previous_rows = these_rows
    local ok, message
    ok, message, code = cascade.session:query(("%s where (%s) and (%s)"):format(statement, condition, these_rows))
    if ok then ok, message, code = pass_on(cascade, next_keys, changes) end
    if not ok then return nil, message, code end
  until #rows < ROWS_PER_STATEMENT
  return true
end

-- Returns whether the destination's own foreign keys will apply an update at all levels. PostgreSQL enforces them for
-- some users, and then rejects a child's new value until the parent has it.
local function is_left_to_database(cascade, key, visited)
  if cascade.engine ~= "postgres" or not key.is_parent_read then return false end
  visited[key] = true
  local rows <const>, message, code =
    cascade.session:query(cascade_sql.is_enforced(cascade, cascade.targets[key.child][1], key))
  if not rows or not rows[1] then return rows and false, message, code end
  local assigned <const> = {}
  for _, column in ipairs(key.columns) do assigned[column.name:lower()] = true end
  for _, next_key in ipairs(keys_of(cascade, key.child, assigned)) do
    if not visited[next_key] then
      local is_left <const>, err, err_code = is_left_to_database(cascade, next_key, visited)
      if not is_left then return is_left, err, err_code end
    end
  end
  return true
end

local function change_children(cascade, key, tuples, values)
  if values and values[1] then
    local is_left <const>, message, code = is_left_to_database(cascade, key, {})
    if is_left ~= false then return is_left, message, code end
  end
  for _, target in ipairs(cascade.targets[key.child]) do
    local ok <const>, message, code = change_rows(cascade, target, key, tuples, values)
    if not ok then return nil, message, code end
  end
  return true
end

-- Applies the actions of foreign keys to the children of changed rows. A change without `new` is a delete.
function pass_on(cascade, keys, changes)
  for _, key in ipairs(keys) do
    local deleted = {}
    for n, change in ipairs(changes) do
      local old <const>, is_complete <const> = tuple_of(change.old, key.referenced)
      local ok, message, code = true, nil, nil
      if change.new then -- Updates are applied one by one, because each may take the value that the previous one freed.
        local new <const> = tuple_of(change.new, key.referenced)
        if is_complete and not deep_equal(old, new) then
          ok, message, code = change_children(cascade, key, { old }, key.on_update == "cascade" and new or {})
        end
      elseif is_complete then
        deleted[#deleted + 1] = old
      end
      if deleted[1] and (n == #changes or #deleted == ROWS_PER_STATEMENT) then
        ok, message, code = change_children(cascade, key, deleted, key.on_delete == "set" and {} or nil)
        deleted = {}
      end
      if not ok then
        cascade.failed_table = cascade.failed_table or key.child
        return nil, message, code
      end
    end
  end
  return true
end

--- Applies a cascade record, within the session's transaction.
---@param cascade myco.sql_cascade
---@return true?
---@return string? message
---@return string? code
function M.apply(cascade)
  local names <const>, is_update <const> = cascade.actions.columns, cascade.actions.is_update
  local changes <const>, index = {}, 0
  local function next_row()
    local row <const> = {}
    for i, name in ipairs(names) do row[name] = cascade.values[index + i] end
    index = index + #names
    return row
  end
  while index < #cascade.values do
    local old <const> = next_row()
    changes[#changes + 1] = { old = old, new = is_update and next_row() or nil }
  end
  local ok <const>, message, code =
    pass_on(cascade, keys_of(cascade, cascade.table, is_update and changes[1].old or nil), changes)
  if ok then return true end
  return nil, ("cannot apply the foreign key actions of a change in %s: %s. If the destination's tables differ from "
    .. "the source's, copy them again with `mycorrizal workflow resync`"):format(cascade.table, message), code
end

-- ── Preparing a record ──

-- Gives a table that the workflow has created an index on a foreign key, as the source table has.
local function ensure_index(cascade, adapter, target, key)
  local names <const> = {}
  for i, column in ipairs(key.columns) do
    local collated <const> = cascade_sql.collated(cascade, target, column)
    if collated and cascade.engine == "mysql" then return end -- MariaDB cannot index an expression.
    names[i] = collated or cascade_sql.column(cascade, target, column.name)
  end
  local columns_sql <const>, session <const> = table.concat(names, ", "), cascade.session
  local sql <const> = target.sql or cascade_sql.table(cascade, target)
  local name <const> = "mycorrizal_cascade_" .. core.hash(sql .. columns_sql)
  adapter.target.indexed = adapter.target.indexed or {}
  local leads_primary_key <const> = target.keys[1] == key.columns[1].name
    and not cascade_sql.collated(cascade, target, key.columns[1])
  if adapter.target.indexed[name] or leads_primary_key then return end
  adapter.target.indexed[name] = true
  local ok, message = true, nil
  if cascade.engine == "mysql" then
    ok, message = session:query(("show index from %s where key_name = '%s'"):format(sql, name))
    if ok and ok[1] then return end
  end
  if ok then
    ok, message = session:query(("create index %s%s on %s (%s)"):format(
      cascade.engine == "mysql" and "" or "if not exists ", cascade_sql.name(cascade, name), sql, columns_sql))
  end
  if ok then return end
  described_table.warn_once(adapter, ("each cascade scans table %s, because its index on %s cannot be created: %s")
    :format(target.table, columns_sql, message))
end

local function prepare(record, engine, find_table)
  local cascade <const> = {
    what = "cascade", row = record.row, table = record._table, engine = engine, targets = {},
    actions = json.decode(record.actions), values = json.decode(record.values),
  }
  for _, key in ipairs(cascade.actions.keys) do
    local adapter <const>, targets, code = find_table(key.child)
    if not adapter then return nil, targets, code end
    cascade.targets[key.child], cascade.session = targets, adapter.session()
    for _, target in ipairs(targets) do
      if target.is_shadow or target.origin and adapter:may_alter() then ensure_index(cascade, adapter, target, key) end
    end
  end
  return cascade
end

--- Inserts a batch's cascades between its sorted groups. It may create an index, so call it before the transaction.
---@param groups myco.workflow.tables.groups
---@param records { row: integer, _table: string, actions: string, values: string }[] The last two fields are JSON.
---@param engine "postgres"|"mysql"|"sqlite"
---@param find_table fun(source: string): myco.table_adapter?, any, string? Returns a source table's adapter, and the
--- tables that hold its rows.
---@return true?
---@return string? message
---@return string? code
function M.insert_into(groups, records, engine, find_table)
  local groups_after <const>, count = { [0] = {} }, 0
  for i = 1, #records do groups_after[i] = {} end
  for _, group in ipairs(groups) do
    local low, high = 0, #records -- Finds the last record that precedes the group.
    while low < high do
      local middle <const> = (low + high + 1) // 2
      if records[middle].row < group.row then low = middle else high = middle - 1 end
    end
    table.insert(groups_after[low], group)
  end
  for i = 0, #records do
    if i > 0 then
      local cascade <const>, message, code = prepare(records[i], engine, find_table)
      if not cascade then return nil, message, code end
      table.insert(groups_after[i], 1, cascade)
    end
    table.move(groups_after[i], 1, #groups_after[i], count + 1, groups)
    count = count + #groups_after[i]
  end
  return true
end

return M
