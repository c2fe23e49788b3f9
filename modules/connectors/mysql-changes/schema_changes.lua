-- Handles the statements in the binary log, which can change rows without containing them: DDL and rollbacks.

local alter_parser <const> = require "connectors.mysql-changes.alter_parser"
local cascades <const> = require "connectors.mysql-changes.cascades"
local catalog <const> = require "connectors.mysql-changes.catalog"
local charsets <const> = require "connectors.mysql-changes.charsets"
local ddl_parser <const> = require "connectors.mysql-changes.ddl_parser"
local definition_history <const> = require "connectors.mysql-changes.definition_history"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local positions <const> = require "connectors.mysql-changes.positions"
local recopies <const> = require "connectors.mysql-changes.recopies"
local row_layout <const> = require "connectors.mysql-changes.row_layout"
local stored_state <const> = require "connectors.mysql-changes.stored_state"
local table_definition <const> = require "connectors.mysql-changes.table_definition"
local written_tables <const> = require "connectors.mysql-changes.written_tables"

local M <const> = {}

local PREPARED_XA_TRANSACTIONS_MAX <const> = 64
local PARSED_BYTES_MAX <const> = 1 << 20 -- Bytes parsed per statement. Only row inserts are ever longer than this.

local function has_any_in_set(names, set)
  for _, name in ipairs(names) do
    if set[name] then return true end
  end
  return false
end

local function exact_definition(handle, name)
  local definition <const>, is_exact <const> = definition_history.find(handle, name)
  return is_exact and definition or nil
end

-- ── Selected tables ──

-- Each handler receives the table's history and its definition from before the statement, if they are known.
local TABLE_ACTIONS <const> = {}

function TABLE_ACTIONS.truncate(handle, _, name) handle.stream.decoder:truncate(handle.batch, name, true) end

local RECREATED <const> = { mode = "replace", is_resync = true, reason = "another table has taken its name" }

function TABLE_ACTIONS.drop(handle, _, name, history, old)
  if not history or old and old.is_dropped then return end
  stored_state.set_in_registry(handle, history, "was_dropped", true)
  local copy <const> = positions.find_copy(handle.copies, name)
  if not handle.tables[name] then
    handle.context.log("warn", ("%s was dropped or renamed; its rows remain in the destinations"):format(name))
    if copy and not copy.is_resync then positions.set_copy(handle.copies, name, nil) end
  elseif copy or handle.options.copy then -- A later table has the name.
    recopies.schedule(handle, name, RECREATED)
  end
end

-- Handles CREATE TABLE. A table with a new name needs no copy, because all of its rows are in the binary log.
function TABLE_ACTIONS.create(handle, action, name, history)
  local copy <const> = positions.find_copy(handle.copies, name)
  if history and history.was_dropped or copy and (copy.rows or copy.is_resync) and not action.may_exist then
    if handle.options.copy or copy or action.may_exist then
      recopies.schedule(handle, name, RECREATED)
    else
      handle.stream.decoder:truncate(handle.batch, name, true)
    end
  elseif copy and not action.may_exist and not copy.must_empty then
    positions.set_copy(handle.copies, name, nil)
  end
end

function TABLE_ACTIONS.arrive(handle, _, name, history)
  positions.schedule_copy(handle.copies, name, {
    mode = history and "replace" or "refresh", is_resync = history ~= nil or nil,
    reason = "a table with rows was given its name",
  })
end

local function reuses_lost_column(action, history)
  for _, name in ipairs(action.added) do
    if history.lost_column or alter_parser.may_be_among(name, history.lost_columns or {}) then return true end
  end
  return false
end

-- A new character set or collation preserves a column's text, but not the results of length() or a comparison.
local function recomputes_generated_column(action, old, tbl)
  local old_collations <const>, names <const> = old and old.collations or {}, {}
  for name, collation in pairs(tbl.collations) do
    local is_affected <const> = action.converts_text or alter_parser.may_be_among(name:lower(), action.redefined)
    if is_affected and collation ~= old_collations[name] then names[#names + 1] = name:lower() end
  end
  return cascades.feeds_generated_column(tbl, names)
end

local function has_generated_key(tbl, keys)
  for name in tbl.definition:lower():gmatch "\n *`([^\n]-)` [^\n]* generated always as " do
    if has_any_in_set({ name }, keys) then return true end
  end
  return false
end

function TABLE_ACTIONS.alter(handle, action, name, history, old)
  if not history then
    return positions.schedule_copy(handle.copies, name, { mode = "refresh", reason = "the table is new" })
  end
  local tbl <const>, copy <const> = handle.tables[name], positions.find_copy(handle.copies, name)
  local keys <const>, is_keyless <const> = history.keys or {}, not (tbl and tbl.description.key[1])
  if action.is_repair and tbl and tbl.definition:find "\n%) ENGINE=InnoDB" then return end
  local is_recomputed <const> = tbl and recomputes_generated_column(action, old, tbl)
  if action.replaces_rows or has_any_in_set(action.changed, keys) or has_any_in_set(action.dropped, keys)
    or is_recomputed and has_generated_key(tbl, keys) then
    recopies.schedule(handle, name, { mode = "replace", reason = "a statement may have changed its rows or its key" })
  elseif action.drops_constraint and not old and not handle.server.logs_cascades then
    recopies.schedule(handle, name, { mode = "replace", reason = "a foreign key with unknown actions was dropped" })
  elseif action.fills_column or action.changed[1] or reuses_lost_column(action, history)
    or is_recomputed or action.dropped[1] and is_keyless then
    recopies.schedule(handle, name, {
      mode = is_keyless and "replace" or "refresh", is_stale = true, reason = "ALTER TABLE may have changed its values",
    })
  elseif copy and copy.rows and (action.converts_text or has_any_in_set(action.redefined, keys)) then
    recopies.schedule(handle, name, { mode = "refresh", reason = "the order of its key may have changed" })
  end
  for _, column in ipairs(action.dropped) do
    history.lost_columns = history.lost_columns or {}
    if not alter_parser.may_be_among(column, history.lost_columns) then
      stored_state.set_in_registry(handle, history.lost_columns, #history.lost_columns + 1, column)
    end
  end
end

-- ── All tables that the source follows ──

-- Foreign keys follow their parent table when it is renamed. If it loses a column's name, they become unknown.
local function update_children(handle, action, parent)
  if not action.to and not (action.dropped and action.dropped[1] and action.is_unpredictable) then return end
  for name in pairs(merge_tables(handle.registry.definitions)) do
    local definition <const>, is_exact <const> = definition_history.find(handle, name)
    local keys <const>, is_child = {}, false
    for i, key in ipairs(definition and definition.foreign_keys or {}) do
      local is_affected <const> = catalog.full_name(key.parent) == parent
        and (action.to or has_any_in_set(action.dropped, cascades.to_set(key.referenced)))
      keys[i], is_child = is_affected and merge_tables(key, { parent = action.to }) or key, is_child or is_affected
    end
    if is_child then
      definition_history.derive(handle, name,
        is_exact and action.to and merge_tables(definition, { foreign_keys = keys }) or nil)
      if handle.tables[name] then definition_history.read(handle, handle.tables[name]) end
    end
  end
end

local function apply_table_action(handle, action)
  local name <const> = catalog.full_name(action)
  local is_selected <const>, history <const> = catalog.is_selected(handle, action), handle.registry.tables[name]
  local is_followed <const>, old <const> = handle.registry.definitions[name] ~= nil, exact_definition(handle, name)
  local is_new <const> = not is_followed and not history
  if is_new and (not is_selected or action.op == "drop") then return end
  if action.may_exist and old and not old.is_dropped then return end
  if action.op ~= "truncate" then
    local is_certain <const> = not action.may_exist or old or is_new
    definition_history.derive(handle, name,
      action.op == "drop" and table_definition.DROPPED or is_certain and action.definition or nil)
    update_children(handle, action, name)
  end
  if is_selected then
    recopies.discard_snapshot(handle, name)
    handle.sequences[name] = nil
    if stored_state.reload_table(handle, action) ~= false or history then
      stored_state.ensure_table_history(handle, action)
      TABLE_ACTIONS[action.op](handle, action, name, history, old)
    end
  else
    cascades.find_foreign_keys(handle)
  end
  -- Actions that passed through this table may have been missed, because only its later foreign keys were known.
  if not old and (action.drops_constraint or action.op == "drop") then
    recopies.schedule_cascades(handle,
      cascades.all_affected(handle, name, ("the earlier foreign keys of %s are unknown"):format(name)))
  end
end

local function selected_tables(handle)
  local names <const> = {}
  for name, history in pairs(handle.registry.tables) do
    if not history.is_deselected then names[#names + 1] = name end
  end
  table.sort(names)
  return names
end

-- ── Other statements ──

local NON_TABLE_ACTION_HANDLERS <const> = { write = written_tables.check }

function NON_TABLE_ACTION_HANDLERS.drop_database(handle, action)
  for _, name in ipairs(selected_tables(handle)) do
    local table_history <const> = handle.registry.tables[name]
    if table_history.database == action.database then
      apply_table_action(handle, { op = "drop", database = table_history.database, table = table_history.table })
    end
  end
end

-- Recopies tables after ROLLBACK. MySQL logs rolled-back rows if a non-transactional or temporary table changed too.
function NON_TABLE_ACTION_HANDLERS.rollback(handle)
  local reason <const> = "the binary log contains changes that were rolled back"
  for _, map_event in ipairs(handle.stream.decoder:changed()) do
    local name <const> = catalog.full_name(row_layout.table_name_of(map_event))
    if handle.tables[name] then recopies.schedule(handle, name, { mode = "replace", reason = reason }) end
    recopies.schedule_cascades(handle, cascades.all_affected(handle, name, reason))
  end
end

-- Remembers that a prepared XA transaction changed no selected table (the decoder stops with an error if one does).
function NON_TABLE_ACTION_HANDLERS.xa_end(handle, action)
  table.insert(handle.prepared_xids, action.xid)
  if #handle.prepared_xids > PREPARED_XA_TRANSACTIONS_MAX then table.remove(handle.prepared_xids, 1) end
end

function NON_TABLE_ACTION_HANDLERS.xa_rollback(handle, action)
  for i, xid in ipairs(handle.prepared_xids) do
    if xid == action.xid then return table.remove(handle.prepared_xids, i) end
  end
end

function NON_TABLE_ACTION_HANDLERS.xa_commit(handle, action)
  if NON_TABLE_ACTION_HANDLERS.xa_rollback(handle, action) then return end
  for _, name in ipairs(selected_tables(handle)) do
    recopies.schedule(handle, name,
      { mode = "replace", reason = "an XA transaction with unknown changes was committed" })
  end
end

--- Applies an SQL statement from the binary log to the pending table copies and the stored list of tables.
---@param handle connectors.binlog.handle
---@param sql string
---@param database string
---@param variables string The status variables of the statement's event.
function M.apply_statement(handle, sql, database, variables)
  local settings <const> = ddl_parser.parse_settings(variables)
  settings.folds_case = handle.server.folds_case
  sql = charsets.to_utf8(handle, sql:sub(1, PARSED_BYTES_MAX), settings.collation)
  local function find_definition(name) return exact_definition(handle, catalog.full_name(name)) end
  for _, action in ipairs(ddl_parser.parse(sql, database, settings, find_definition)) do
    if settings.folds_case then action.database = action.database and action.database:lower() end
    if TABLE_ACTIONS[action.op] then
      apply_table_action(handle, action)
    elseif NON_TABLE_ACTION_HANDLERS[action.op] then
      NON_TABLE_ACTION_HANDLERS[action.op](handle, action)
    end
  end
  handle.stream.decoder:undefine()
end

return M
