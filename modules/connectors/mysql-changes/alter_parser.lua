-- Determines what ALTER TABLE does to a table's rows and to its definition. The statement is assumed to change rows,
-- unless this parser recognises each of its clauses as harmless.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local sql_tokens <const> = require "connectors.mysql-changes.sql_tokens"
local table_definition <const> = require "connectors.mysql-changes.table_definition"

local M <const> = {}

---@class connectors.binlog.alteration: connectors.binlog.action Column names are in lower case.
---@field definition connectors.binlog.definition? The table's definition afterwards, if it is known.
---@field replaces_rows boolean? Rows may have been added or removed, or their keys may have changed.
---@field fills_column boolean? A new column may have other values than the destinations have for it.
---@field sets_default boolean? A clause may change the default of a column.
---@field drops_constraint boolean? A clause may drop a foreign key.
---@field converts_text boolean? All text columns may have a new collation.
---@field is_unpredictable boolean? Only the server can tell the new definition.
---@field added string[] The new columns.
---@field redefined string[] The columns with a new definition.
---@field changed string[] Those of them that have a new name, or may have new values.
---@field dropped string[] The dropped columns and the old names of renamed columns.

local word_set <const> = sql_tokens.word_set

local HARMLESS_CLAUSES <const> = word_set "force disable enable order analyze optimize rebuild check coalesce partition"
local HARMLESS_OPTIONS <const> = word_set [[algorithm lock comment auto_increment row_format key_block_size
  stats_persistent stats_auto_recalc stats_sample_pages charset collate compression encryption encrypted tablespace
  page_compressed checksum pack_keys min_rows max_rows avg_row_length delay_key_write]]
-- Types whose newly added columns are NULL in existing rows. Not SERIAL or TIMESTAMP, which can get implicit values.
local TYPES_WITHOUT_DEFAULT <const> = word_set [[bit bool boolean tinyint smallint mediumint int integer bigint
  decimal numeric float double real date time datetime year char varchar binary varbinary tinytext text mediumtext
  longtext tinyblob blob mediumblob longblob enum set json uuid]]
local HARMLESS_COLUMN_FLAGS <const> = word_set "null unsigned signed zerofill first visible invisible unique precision"
local HARMLESS_COLUMN_ATTRIBUTES <const> = word_set "comment charset collate after"

-- Returns whether the rest of a clause defines a column that is NULL in all existing rows.
local function defines_all_null_column(clause)
  local type <const> = clause:read_name():lower()
  if not (TYPES_WITHOUT_DEFAULT[type] or type == "timestamp" and clause:contains "null") then return false end
  if clause:accept "(" then clause:split_clauses() end
  while clause[clause.index] do
    local word <const> = clause:peek()
    if clause:accept("character", "set") or HARMLESS_COLUMN_ATTRIBUTES[word] and clause:accept(word) then
      clause:read_name()
    elseif not (clause:accept("default", "null") or HARMLESS_COLUMN_FLAGS[word] and clause:accept(word)) then
      return false
    end
  end
  return true
end

-- Returns whether a clause has only table options that do not affect rows. Options need no commas between them.
local function has_only_harmless_options(clause)
  while clause[clause.index] do
    clause:accept "default"
    local option <const> = clause:accept("character", "set") and "charset" or clause:read_name():lower()
    clause:accept "="
    local value <const> = clause:read_name():lower()
    if not (HARMLESS_OPTIONS[option] or option == "engine" and value == "innodb") then return false end
  end
  return true
end

local function find_foreign_key(keys, name)
  for i, key in ipairs(keys) do
    if name and key.name == name then return i end
  end
end

local function define_column(clause, alteration, name)
  if clause:contains "key" and not clause:contains("unique", "key") then alteration.replaces_rows = true end
  if clause:contains "references" then alteration.is_unpredictable = true end
  alteration.definition.columns[name] = table_definition.parse_column(clause)
  return alteration.definition.columns[name]
end

local function parse_add_clause(clause, alteration)
  local columns <const>, keys <const> = alteration.definition.columns, alteration.definition.foreign_keys
  if clause:contains "primary" or clause:peek() == "system" then
    alteration.replaces_rows, alteration.is_unpredictable = true, true
  elseif table_definition.INDEX_KEYWORDS[clause:peek()] then
    local key <const> = table_definition.parse_foreign_key(clause, alteration.database)
    if key and (not key.referenced[1] or find_foreign_key(keys, key.name)) then alteration.is_unpredictable = true end
    keys[#keys + 1] = key
  elseif clause:peek() ~= "partition" then
    clause:accept "column"
    local may_exist <const>, name <const> = clause:accept("if", "not", "exists"), clause:read_name():lower()
    if may_exist and columns[name] then return end
    local start <const> = clause.index
    table.insert(alteration.added, name)
    if name == "" then alteration.is_unpredictable = true end -- The clause has a list of columns.
    alteration.fills_column = alteration.fills_column or not defines_all_null_column(clause)
    clause.index = start
    define_column(clause, alteration, name)
  end
end

local function parse_column_name(clause)
  clause:accept "column"
  clause:accept("if", "exists")
  return clause:read_name():lower()
end

local function drop_constraint(alteration, name)
  local keys <const>, unnamed <const> = alteration.definition.foreign_keys, {}
  for i, key in ipairs(keys) do
    if not key.name then unnamed[#unnamed + 1] = i end
  end
  local index <const> = find_foreign_key(keys, name) or #unnamed == 1 and name:find "_ibfk_%d+$" and unnamed[1]
  if index then table.remove(keys, index) elseif unnamed[1] then alteration.is_unpredictable = true end
  alteration.drops_constraint = true
end

local function parse_drop_clause(clause, alteration)
  local word <const> = clause:peek()
  if word == "primary" or word == "partition" or word == "system" then
    alteration.replaces_rows = true
  elseif clause:accept("foreign", "key") or table_definition.INDEX_KEYWORDS[word] and clause:accept(word) then
    local name <const> = parse_column_name(clause)
    if name == "primary" then alteration.replaces_rows = true end
    if word == "foreign" or word == "constraint" then drop_constraint(alteration, name) end
  else
    local name <const> = parse_column_name(clause)
    table.insert(alteration.dropped, name)
    alteration.definition.columns[name] = nil
  end
end

local function parse_change_clause(clause, alteration, settings)
  local verb <const> = clause[1].word
  local name <const> = parse_column_name(clause)
  local spelling <const>, old_column <const> = clause[clause.index - 1].name, alteration.definition.columns[name]
  clause:accept "to"
  local new_spelling <const> = verb == "modify" and spelling or clause:read_name()
  local new_column <const> = verb ~= "rename" and define_column(clause, alteration, name)
  table.insert(alteration.redefined, name)
  if new_spelling ~= spelling
    or new_column and not table_definition.preserves_values(old_column, new_column, settings) then
    table.insert(alteration.changed, name)
  end
  if new_spelling:lower() ~= name then
    table.insert(alteration.dropped, name)
    alteration.is_unpredictable = true
  end
end

local function parse_clause(clause, alteration, actions, database, settings)
  if clause:accept "add" then
    parse_add_clause(clause, alteration)
  elseif clause:accept "drop" then
    parse_drop_clause(clause, alteration)
  elseif clause:accept "modify" or clause:accept "change" or clause:accept("rename", "column") then
    parse_change_clause(clause, alteration, settings)
  elseif clause:accept "rename" then
    if clause:peek() == "index" or clause:peek() == "key" then return end
    local _ = clause:accept "to" or clause:accept "as" or clause:accept "="
    local new_name <const> = clause:read_table_name(database)
    table.insert(actions, { op = "drop", database = alteration.database, table = alteration.table, to = new_name })
    table.insert(actions, merge_tables(new_name, { op = "arrive" }))
  elseif clause:accept "alter" then
    alteration.sets_default = true
  elseif clause:accept("convert", "to") and settings.is_strict and not clause:contains "binary" then
    alteration.converts_text = true
  elseif clause.index > 1 or not (HARMLESS_CLAUSES[clause:peek()] or clause:accept("remove", "partitioning")
      or has_only_harmless_options(clause)) then
    clause.index = 1
    alteration.replaces_rows, alteration.is_unpredictable = true, true
    local becomes_partition <const> = clause:accept("convert", "table")
    if becomes_partition or clause:skip_past "table" then -- EXCHANGE or CONVERT moves rows to or from another table.
      table.insert(actions,
        merge_tables(clause:read_table_name(database), { op = becomes_partition and "drop" or "arrive" }))
    end
  end
end

--- Returns whether a column may have one of the given names. Assumes so for non-ASCII names, whose case may vary.
---@param name string
---@param names string[]
---@return boolean
function M.may_be_among(name, names)
  for _, other in ipairs(names) do
    if name == other or name:find "[\128-\255]" and other:find "[\128-\255]" then return true end
  end
  return false
end

--- Returns the action for a statement that alters a table, before any clause is considered.
---@param name connectors.binlog.name
---@param replaces_rows boolean?
---@return connectors.binlog.alteration
function M.new(name, replaces_rows)
  return merge_tables(name,
    { op = "alter", replaces_rows = replaces_rows, added = {}, redefined = {}, changed = {}, dropped = {} })
end

--- Parses what follows the word ALTER.
---@param tokens connectors.binlog.tokens
---@param database string
---@param settings connectors.binlog.settings
---@param find_definition connectors.binlog.find_definition
---@return connectors.binlog.action[]
function M.parse(tokens, database, settings, find_definition)
  tokens:accept "online"
  local has_ignore <const> = tokens:accept "ignore" -- ALTER IGNORE deletes the rows that violate a new constraint.
  if not tokens:accept "table" then return {} end
  tokens:accept("if", "exists")
  local table_name <const> = tokens:read_table_name(database)
  local old <const>, alteration <const> = find_definition(table_name), M.new(table_name, has_ignore)
  local actions <const> = { alteration }
  alteration.definition = {
    columns = merge_tables(old and old.columns), foreign_keys = merge_tables(old and old.foreign_keys),
  }
  if tokens:accept "wait" then tokens:read_name() else tokens:accept "nowait" end
  for _, clause in ipairs(tokens:split_clauses()) do parse_clause(clause, alteration, actions, database, settings) end
  local collations <const> = not alteration.converts_text and old and old.collations and merge_tables(old.collations)
  for name in pairs(collations or {}) do
    if M.may_be_among(name:lower(), alteration.redefined) then collations[name] = nil end
  end
  alteration.definition.collations = collations or nil
  -- An added column also counts as filled if another clause sets a default, or drops an older column of that name.
  for _, name in ipairs(alteration.added) do
    local is_reused <const> = M.may_be_among(name, alteration.dropped)
    if alteration.sets_default or is_reused then alteration.fills_column = true end
    if is_reused then alteration.is_unpredictable = true end
  end
  if not old or old.is_dropped or alteration.is_unpredictable then alteration.definition = nil end
  return actions
end

return M
