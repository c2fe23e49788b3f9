-- InnoDB does not log the rows that a foreign key's CASCADE or SET NULL changes, except in MySQL 9.6 and later. The
-- source therefore watches the parent tables, whether they are selected or not. Where the result is certain to equal
-- the server's, the destinations repeat the actions (connector/sql_cascade.lua). Other tables are copied again.

local catalog <const> = require "connectors.mysql-changes.catalog"
local copy_states <const> = require "connectors.mysql-changes.copy_states"
local definition_history <const> = require "connectors.mysql-changes.definition_history"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local plain_text <const> = require "connectors.mysql-changes.plain_text"
local positions <const> = require "connectors.mysql-changes.positions"
local sql_cascade <const> = require "mycorrizal.connector.sql_cascade"

local M <const> = {}

---@class connectors.binlog.cascade: connectors.binlog.foreign_key
---@field child string The name of the table that has the foreign key.

---@class connectors.binlog.recopy
---@field mode connectors.binlog.copy_mode
---@field reason string Why the destinations cannot repeat the action.
---@field needs_snapshot boolean? A copy in chunks is the cause, so another one could be disturbed in the same way.

--- Returns column names as a set, in lower case.
---@param names string[]
---@return table<string, true>
function M.to_set(names)
  local set <const> = {}
  for _, name in ipairs(names) do set[name:lower()] = true end
  return set
end

local function has_overlap(names, set)
  for _, name in ipairs(names) do
    if set[name:lower()] then return true end
  end
  return false
end

--- Finds the cascading foreign keys that can change a selected table, and sets `handle.cascades`.
---@param handle connectors.binlog.handle
---@param reads_catalog boolean? Read the definitions of the unselected tables again.
function M.find_foreign_keys(handle, reads_catalog)
  local by_parent <const>, is_visited <const> = {}, {}
  local function visit_table(child)
    local name <const> = catalog.full_name(child)
    if is_visited[name] then return end
    is_visited[name] = true
    if not handle.tables[name] and (reads_catalog or not select(2, definition_history.find(handle, name))) then
      definition_history.read(handle, child)
    end
    local definition <const> = definition_history.find(handle, name)
    for _, key in ipairs(definition and definition.foreign_keys or {}) do
      if key.on_delete or key.on_update then
        local parent_name <const> = catalog.full_name(key.parent)
        by_parent[parent_name] = by_parent[parent_name] or {}
        table.insert(by_parent[parent_name], merge_tables(key, { child = name }))
        visit_table(key.parent)
      end
    end
  end
  for _, tbl in pairs(handle.server.logs_cascades and {} or handle.tables) do visit_table(tbl) end
  handle.cascades = by_parent
end

-- ── What the destinations can repeat ──

local function find_column(tbl, name)
  for _, column in ipairs(tbl.description.columns) do
    if column.name:lower() == name:lower() then return column end
  end
end

--- Returns whether a generated column may read one of these columns, whose names are in lower case.
---@param tbl connectors.binlog.table
---@param names string[]
---@return boolean
function M.feeds_generated_column(tbl, names)
  for expression in tbl.definition:lower():gmatch " generated always as ([^\n]*)" do
    for _, name in ipairs(names) do
      if expression:find(name:gsub("`", "``") .. "`", 1, true) then return true end
    end
  end
  return false
end

-- Describes columns of a table for the destinations. Returns nil and the reason if they cannot compare the values.
local function describe_columns(handle, tbl, names, is_collated)
  local columns <const> = {}
  for i, name in ipairs(names) do
    local column <const> = find_column(tbl, name)
    local collation <const> = column and is_collated and tbl.collations[column.name] or nil
    local comparison <const> = column and sql_cascade.can_compare(handle.destinations, column, collation)
    if not comparison then
      return nil, ("the destinations cannot compare the column %s of %s as the server does"):format(name, tbl.name)
    end
    local is_folded <const> = comparison == "folded" or nil
    local doubt <const> = is_folded and plain_text.find_doubt(handle, tbl.name, name)
    if doubt then return nil, doubt end
    columns[i] = { name = column.name, type = column.type, collation = collation, is_folded = is_folded }
  end
  return columns
end

-- The obstacle that ends with a table's copy. It is reported last, because a snapshot only helps if there is no other.
local function being_copied(name) return name .. " is being copied" end

-- Returns why the destinations cannot apply a foreign key's action to its child table, or nil if they can.
local function find_obstacle(handle, key, removes_rows)
  local tbl <const>, copy <const> = handle.tables[key.child], positions.find_copy(handle.copies, key.child)
  if not tbl then return key.child .. " is not selected" end
  if not handle.destinations then return "a destination or a transform cannot apply foreign key actions" end
  if not select(2, definition_history.find(handle, key.child)) or not tbl.definition:find "\n%) ENGINE=InnoDB" then
    return ("the foreign keys that %s had at that time are unknown"):format(key.child)
  end
  if copy and not copy.rows or copy_states.awaits_copy(handle, key.child, true) then
    return key.child .. " is outdated in the destinations"
  end
  if not removes_rows and M.feeds_generated_column(tbl, key.columns) then
    return ("a generated column of %s depends on the foreign key"):format(key.child)
  end
  return select(2, describe_columns(handle, tbl, key.columns, true))
    or copy and copy.is_stale and being_copied(key.child) or nil
end

-- Returns why the destinations cannot look up the rows that an action changes, to pass it on to their children.
local function find_lookup_obstacle(handle, key)
  local tbl <const> = handle.tables[key.child]
  if not tbl.description.key[1] then return tbl.name .. " has no primary key" end
  for _, next_key in ipairs(handle.cascades[tbl.name]) do
    local _, reason = describe_columns(handle, tbl, next_key.referenced, true)
    if reason then return reason end
  end
  return select(2, describe_columns(handle, tbl, tbl.description.key))
    or (copy_states.awaits_copy(handle, tbl.name) or handle.ahead[tbl.name]) and being_copied(tbl.name) or nil
end

local function has_collated_column(tbl, names)
  for _, name in ipairs(names) do
    if tbl.collations[find_column(tbl, name).name] then return true end
  end
  return false
end

-- Follows the foreign keys from a change in `parent`, and returns those that it reaches, and the tables to copy again.
local function trace(handle, parent, is_delete, first_obstacle)
  local keys <const>, recopies <const>, visited <const> = {}, {}, {}
  local function visit_key(key, action, is_assigning, obstacle)
    local removes_rows <const>, tbl <const> = action == "cascade" and not is_assigning, handle.tables[key.child]
    local visit <const> = ("%s %s %s %s"):format(key, removes_rows, is_assigning, obstacle ~= nil)
    if visited[visit] then return end
    visited[visit] = true
    obstacle = obstacle or find_obstacle(handle, key, removes_rows)
    local moves_rows <const> = tbl and has_overlap(key.columns, M.to_set(tbl.description.key))
    -- Rows that are ahead may already have the result of later updates, and rows that move may escape a running copy.
    local disturbs_copy <const> = not obstacle and is_assigning
      and (handle.ahead[key.child] or moves_rows and positions.find_copy(handle.copies, key.child))
    if disturbs_copy then obstacle = being_copied(key.child) end
    if tbl and obstacle then
      local earlier <const> = recopies[key.child] or {}
      local is_replaced <const> = removes_rows or moves_rows or not tbl.description.key[1] or earlier.mode == "replace"
      recopies[key.child] = {
        mode = is_replaced and "replace" or "refresh", reason = obstacle,
        needs_snapshot = obstacle == being_copied(key.child) or earlier.needs_snapshot,
      }
    end
    if not keys[key] then keys[#keys + 1], keys[key] = key, true end
    if not handle.cascades[key.child] then return end
    obstacle = obstacle or find_lookup_obstacle(handle, key)
    if not obstacle and is_assigning and has_collated_column(tbl, key.columns) then
      obstacle = "the update passes through a text column of " .. key.child
    end
    for _, next_key in ipairs(handle.cascades[key.child]) do
      if removes_rows and next_key.on_delete then
        visit_key(next_key, next_key.on_delete, false, obstacle)
      elseif not removes_rows and next_key.on_update and has_overlap(next_key.referenced, M.to_set(key.columns)) then
        visit_key(next_key, next_key.on_update, true, obstacle)
      end
    end
  end
  for _, key in ipairs(handle.cascades[parent] or {}) do
    local action <const> = key[is_delete and "on_delete" or "on_update"]
    local tbl <const> = handle.tables[parent]
    -- InnoDB rejects an update that would cascade to its own table.
    if action and (is_delete or key.child ~= parent) then
      visit_key(key, action, not is_delete, first_obstacle
        or key.child == parent and tbl and not tbl.description.key[1] and parent .. " has no primary key" or nil)
    end
  end
  return keys, recopies
end

-- Returns whether a logged row has all referenced columns. A missing one was renamed later.
local function has_referenced_columns(handle, parent, logged_names)
  local is_logged <const> = M.to_set(logged_names)
  for _, key in ipairs(handle.cascades[parent]) do
    for _, name in ipairs(key.referenced) do
      if not is_logged[name] then return false end
    end
  end
  return true
end

--- Plans the effects of a delete or an update in a parent table.
---@param handle connectors.binlog.handle
---@param parent string
---@param is_delete boolean
---@param logged_names string[] The referenced columns, in the order of the logged rows.
---@return myco.sql_cascade.actions? actions What the destinations repeat.
---@return table<string, connectors.binlog.recopy> recopies The tables to copy again.
function M.plan(handle, parent, is_delete, logged_names)
  local keys <const>, recopies <const> = trace(handle, parent, is_delete,
    not has_referenced_columns(handle, parent, logged_names) and ("a column of %s was renamed"):format(parent) or nil)
  local actions <const> = { is_update = not is_delete, columns = logged_names, keys = {} }
  for _, key in ipairs(keys) do
    local tbl <const> = handle.tables[key.child]
    if tbl and not recopies[key.child] then
      table.insert(actions.keys, {
        parent = catalog.full_name(key.parent), referenced = key.referenced, child = key.child,
        columns = describe_columns(handle, tbl, key.columns, true), on_delete = key.on_delete,
        on_update = key.on_update, is_parent_read = handle.tables[catalog.full_name(key.parent)] ~= nil,
        child_key = handle.cascades[key.child] and describe_columns(handle, tbl, tbl.description.key),
      })
    end
  end
  return actions.keys[1] and actions or nil, recopies
end

--- Returns the tables that any change of `parent` may have changed, if the source cannot tell which changes happened.
---@param handle connectors.binlog.handle
---@param parent string
---@param reason string
---@return table<string, connectors.binlog.recopy>
function M.all_affected(handle, parent, reason)
  return merge_tables(select(2, trace(handle, parent, false, reason)), select(2, trace(handle, parent, true, reason)))
end

--- Returns the columns of `parent` that cascading foreign keys reference, with the SQL types of the child columns.
---@param handle connectors.binlog.handle
---@param parent string
---@return table<string, string>
function M.referenced_columns(handle, parent)
  local types <const> = {}
  for _, key in ipairs(handle.cascades[parent] or {}) do
    for i, name in ipairs(key.referenced) do
      local column <const> = handle.tables[key.child] and find_column(handle.tables[key.child], key.columns[i])
      types[name] = column and column.native or types[name] or ""
    end
  end
  return types
end

return M
