-- Creates a destination table from the description of its source table (table_schema.lua), and alters it when the
-- description changes. Alterations only make a table accept more: they add columns, widen types and drop NOT NULL. A
-- created table gets an SQL comment that names its source table. A table without that comment belongs to the user, and
-- is not altered here.

local table_key <const> = require "mycorrizal.connector.table_key"

local M <const> = {}

local TABLE_COMMENT_PREFIX <const> = "Created by Mycorrizal from "
local IS_NUMERIC_TYPE <const> = { integer = true, decimal = true, float = true }

--- A column type, as parsed from SQL by `dialect.parse`.
---@class myco.described_table.type: myco.table_schema.column
---@field is_special boolean? True if the column accepts only some values of `type`, as inet accepts only some strings.

---@class myco.described_table.change
---@field name string
---@field column table? The existing column. It is missing if the column is to be added.
---@field type string? The column's new type in SQL.
---@field source myco.table_schema.column? For a column to be added, the description of the source table's column.
---@field drops_not_null boolean? Drops NOT NULL. A serial or auto_increment column then also stops generating values.
---@field drops_expression boolean? Turns a generated column into an ordinary one, as the source now sends its values.

--- The database-specific functions. The tables that they describe (`adapter.target`) have the field `origin` (see
--- M.origin), and their columns have `declared` (the SQL type), `not_null` and `is_required` (it also has no default).
--- `create` and `alter` fail with EEXIST for a duplicate column name.
---@class myco.described_table.dialect
---@field type_of fun(column: myco.table_schema.column, description: myco.table_schema): string? Returns nil for a
---column that the destination leaves out.
---@field engines table<string, true>? The source engines whose types this database has.
---@field name_bytes_max integer? The server shortens longer names without an error.
---@field parse fun(sql: string): myco.described_table.type
---@field create fun(adapter: myco.table_adapter, description: myco.table_schema, comment: string): true?, string?,
---string?
---@field alter fun(adapter: myco.table_adapter, changes: myco.described_table.change[]): true?, string?, string?
---@field set_key fun(adapter: myco.table_adapter, key: string[], description: myco.table_schema): any, string?,
---string? Drops the primary key if `key` is empty. Otherwise adds it.
---@field prepare (fun(adapter: myco.table_adapter, description: myco.table_schema): true?, string?, string?)? Creates
---the types that the columns need.
---@field computes (fun(adapter: myco.table_adapter, column: myco.table_schema.column, type: string): boolean)? Returns
---whether the table computes a generated column as the source does.
---@field advance (fun(adapter: myco.table_adapter, column: myco.table_schema.column): true?, string?, string?)? Makes
---the next generated value of a column larger than its `last_value`.
---@field add_counter (fun(adapter: myco.table_adapter, column: table, description: myco.table_schema): boolean?,
---string?, string?)? Makes an existing column generate values, without changing any row. Returns false and the reason
---if it cannot.
---@field relax fun(adapter: myco.table_adapter, column: table): boolean?, string?, string? Changes a column that has
---rejected a value to a type that holds any value. Returns false if there is no such type.

--- Extracts the source table's name from a table comment that M.comment() built. Returns nil for any other comment.
---@param comment string?
---@return string?
function M.origin(comment)
  local encoded_origin <const> = comment and comment:match("^" .. TABLE_COMMENT_PREFIX .. "(.*)$")
  return encoded_origin
    and (encoded_origin:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end))
end

--- Returns the comment that records which source table a table was created from. It is safe inside an SQL comment.
---@param source string
---@return string
function M.comment(source)
  return TABLE_COMMENT_PREFIX .. source:gsub("[%%*%c]", function(char) return ("%%%02X"):format(char:byte()) end)
end

--- Returns whether a column belongs to the key.
---@param description myco.table_schema
---@param name string?
---@return boolean
function M.is_key(description, name)
  for _, key in ipairs(description.key) do
    if key == name then return true end
  end
  return false
end

--- Returns the source's description of column `name`, if there is one and the workflow created the destination table.
---@param adapter myco.table_adapter
---@param name string
---@return myco.table_schema.column?
function M.source_column(adapter, name)
  for _, column in ipairs(adapter.description and adapter.target.origin and adapter.description.columns or {}) do
    if column.name == name then return column end
  end
  return nil
end

--- Returns whether a column outside the key rejects a record without a value. A default does not help if the source
--- has the column, because the record then says that the value is NULL.
---@param column table
---@param source myco.table_schema.column?
---@return boolean?
function M.rejects_null(column, source)
  return not column.key and (column.is_required or source and column.not_null and not column.is_counter)
end

--- Logs a warning, unless it has already been logged for this table.
---@param adapter myco.table_adapter
---@param message string
function M.warn_once(adapter, message)
  adapter.warned = adapter.warned or {}
  if not adapter.warned[message] then adapter.log("warn", message) end
  adapter.warned[message] = true
end

--- Adds the cause and the remedy to a database's message about a duplicate column name.
---@param message string
---@return string
function M.name_conflict(message)
  return message .. ". This database does not distinguish column names that differ only in case: rename one of the "
    .. "columns in the source, or in the destination if the source no longer has it"
end

--- Returns the warning about a constraint or an index of a created table that did not fit the source's new schema.
---@param object string Its kind and its name.
---@param table_name string
---@param definition string
---@return string
function M.dropped(object, table_name, definition)
  return ("the %s of table %s was dropped, because the source's schema has changed. If the source still has it, "
    .. "`mycorrizal workflow finish` creates it again. It was: %s"):format(object, table_name, definition)
end

local function value_bits(integer) return integer.bits - (integer.unsigned and 0 or 1) end

local function digits_and_scale(number)
  if number.type == "integer" then return math.ceil(value_bits(number) * math.log(2, 10)), 0 end
  if number.type == "decimal" and number.precision then return number.precision - number.scale, number.scale end
  return math.huge, math.huge
end

local function can_store_all_values_of(a, b)
  if a.is_special then return false end
  if a.type == "text" and not a.length then return b.type ~= "bytes" end
  if a.type == "decimal" and IS_NUMERIC_TYPE[b.type] then
    local whole_digits <const>, scale <const> = digits_and_scale(a)
    local other_whole_digits <const>, other_scale <const> = digits_and_scale(b)
    return whole_digits >= other_whole_digits and scale >= other_scale
  end
  if a.type == "timestamp" and b.type == "date" then return true end
  if a.type ~= b.type then return false end
  if a.type == "integer" then return value_bits(a) >= value_bits(b) and (b.unsigned or not a.unsigned) end
  if a.type == "float" then return a.bits >= b.bits end
  if a.type == "array" then return can_store_all_values_of(a.element, b.element) end
  if a.precision then return a.precision >= b.precision and (a.zone or not b.zone) end
  return (a.length or math.huge) >= (b.length or math.huge)
end

-- Returns a type that can store the values of both types, when neither type can store all values of the other.
local function common_type(a, b)
  if a.type == "bytes" or b.type == "bytes" then return { type = "bytes" } end
  if IS_NUMERIC_TYPE[a.type] and IS_NUMERIC_TYPE[b.type] then
    local whole_digits <const>, scale <const> = digits_and_scale(a)
    local other_digits <const>, other_scale <const> = digits_and_scale(b)
    local max_scale <const> = math.max(scale, other_scale)
    local precision <const> = math.tointeger(math.max(whole_digits, other_digits) + max_scale)
    return { type = "decimal", precision = precision, scale = precision and max_scale }
  end
  if a.type == "timestamp" and b.type == "timestamp" then return { type = "timestamp", precision = 6, zone = true } end
  return { type = "text" }
end

-- Returns the SQL type that a column needs to hold both its old and new values, or nil if its type is sufficient.
local function wider_type(dialect, column, wanted_type, description)
  if column.declared == wanted_type then return nil end
  local old_type <const>, new_type <const> = dialect.parse(column.declared), dialect.parse(wanted_type)
  if can_store_all_values_of(old_type, new_type) then return nil end
  if can_store_all_values_of(new_type, old_type) then return wanted_type end
  local merged_type <const> = common_type(old_type, new_type)
  merged_type.name = column.name
  local sql <const> = dialect.type_of(merged_type, description)
  return sql ~= column.declared and sql or nil
end

-- Returns whether a column is not to be widened: it has exactly the source's type, or the user has chosen its type.
local function has_final_type(dialect, column, source, description)
  local is_same_engine <const> = dialect.engines and dialect.engines[description.engine]
  return source.is_cast or is_same_engine and column.declared == (source.custom or source.native)
end

local function plan_changes(dialect, target, description)
  local changes <const>, existing_columns <const>, by_name <const> = {}, {}, {}
  local generated_changes <const> = {} -- These are added last, because their expressions may use the other columns.
  for _, column in ipairs(target.columns) do existing_columns[column.name] = column end
  for _, source in ipairs(description.columns) do
    by_name[source.name] = source
    if (target.generated or {})[source.name] then
      if not source.generated then changes[#changes + 1] = { name = source.name, drops_expression = true } end
    elseif not existing_columns[source.name] then
      local sql_type <const> = dialect.type_of(source, description)
      local change_list <const> = source.generated and generated_changes or changes
      change_list[#change_list + 1] = sql_type and { name = source.name, type = sql_type, source = source }
    end
  end
  for _, column in ipairs(target.columns) do
    local source <const> = by_name[column.name]
    local wanted_type <const> = source and dialect.type_of(source, description)
    local type <const> = wanted_type and not has_final_type(dialect, column, source, description)
      and wider_type(dialect, column, wanted_type, description) or nil
    local drops_not_null <const> = M.rejects_null(column, wanted_type and source)
      and not (wanted_type and source.not_null)
    if type or drops_not_null then
      changes[#changes + 1] = { name = column.name, column = column, type = type, drops_not_null = drops_not_null }
    end
  end
  return table.move(generated_changes, 1, #generated_changes, #changes + 1, changes)
end

-- Fails if a generated column has a different expression than in the source. A new copy cannot fix this, as records
-- omit generated values. The column is not replaced automatically, because that would drop the user's indexes on it.
local function check_generated_columns(adapter, description)
  local ordinary_columns <const> = {}
  for _, column in ipairs(adapter.target.columns) do ordinary_columns[column.name] = true end
  for _, source in ipairs(description.columns) do
    if source.generated and (ordinary_columns[source.name] or (adapter.target.generated or {})[source.name]) then
      local sql_type <const> = adapter.dialect.computes and adapter.dialect.type_of(source, description)
      if sql_type and not adapter.dialect.computes(adapter, source, sql_type) then
        return nil, ("column %s of table %s is not computed as in the source, where it is %s generated as %s: drop the "
          .. "column in the destination, and copy the table again with `mycorrizal workflow resync`. With "
          .. 'columns = "add", the workflow then adds the column again'):format(
          source.name, adapter.options.table, sql_type, source.generated), "EINVAL"
      elseif not sql_type and ordinary_columns[source.name] then
        M.warn_once(adapter, ("column %s of table %s no longer receives values, because it is a generated column in "
          .. "the source: drop it in the destination"):format(source.name, adapter.options.table))
      end
    end
  end
  return true
end

local function override_key(description, key)
  if not key then return description end
  local names <const> = {}
  for _, column in ipairs(description.columns) do names[column.name] = true end
  for _, name in ipairs(key) do
    if not names[name] then
      return nil, ("the source table %s has no column '%s', which the option `key` names"):format(
        description.table, name), "EINVAL"
    end
  end
  return setmetatable({ key = key }, { __index = description })
end

local function warn_of_omitted_columns(adapter, description)
  for _, column in ipairs(description.columns) do
    if not adapter.dialect.type_of(column, description) then
      adapter.log("warn", ("table %s lacks the generated column %s, because the source does not send its values")
        :format(adapter.options.table, column.name))
    end
  end
end

local function create_table(adapter, description, source)
  adapter.log("info", ("creating table %s"):format(adapter.options.table))
  local ok, message, code = adapter.dialect.create(adapter, description, M.comment(source))
  if code == "EEXIST" then message, code = M.name_conflict(message), "EINVAL" end
  if not ok then return nil, ("cannot create the table %s: %s"):format(adapter.options.table, message), code end
  warn_of_omitted_columns(adapter, description)
  local is_first_creation <const>, err, err_code = adapter.record_creation()
  if is_first_creation == nil then return nil, err, err_code end
  if not is_first_creation then
    adapter.log("warn", ("table %s was dropped in the destination, and has been created again without its earlier "
      .. "rows: unless you have already requested a new copy of %s, run `mycorrizal workflow resync` for that table")
      :format(adapter.options.table, source))
  end
  return adapter:load()
end

local function alter_table(adapter, description)
  local ok, message, code = true, nil, nil
  if adapter.dialect.prepare then ok, message, code = adapter.dialect.prepare(adapter, description) end
  local column_changes <const> = plan_changes(adapter.dialect, adapter.target, description)
  if not ok or not column_changes[1] then return ok, message, code end
  for _, change in ipairs(column_changes) do
    local action_text <const> = change.drops_expression and "dropping its generation expression"
      or not change.column and (change.type == "" and "adding it" or "adding it as " .. change.type)
      or change.type == "" and "removing its declared type"
      or change.type and "changing its type to " .. change.type or "dropping NOT NULL"
    adapter.log("info", ("column %s of table %s: %s"):format(change.name, adapter.options.table, action_text))
  end
  ok, message, code = adapter.dialect.alter(adapter, column_changes)
  adapter.target = nil
  if code == "EEXIST" then
    local is_found <const>, err, err_code = adapter:load()
    if not is_found then return nil, err, err_code end
    -- If fewer changes are needed now, another process added the column meanwhile, so try again.
    if #plan_changes(adapter.dialect, adapter.target, description) < #column_changes then
      return alter_table(adapter, description)
    end
    message, code = M.name_conflict(message), "EINVAL"
  elseif code == "EIO" then
    message = message .. ". If a view, a constraint or an index uses the column, drop it in the destination"
  end
  if not ok then return nil, ("cannot alter the table %s: %s"):format(adapter.options.table, message), code end
  ok, message, code = adapter:load()
  for _, change in ipairs(column_changes) do
    -- A column that is no longer generated may also need a new type, so plan the changes again.
    if ok and change.drops_expression then return alter_table(adapter, description) end
  end
  return ok, message, code
end

-- Adds auto-increment to a column, so that applications that later switch to this database can insert rows as before.
local function add_auto_increment(adapter, column, description)
  local ok, message, code = false, 'the option `columns` is not "add"', nil
  if adapter:may_alter() then ok, message, code = adapter.dialect.add_counter(adapter, column, description) end
  if ok == nil then return nil, ("cannot alter the table %s: %s"):format(adapter.options.table, message), code end
  adapter.unnumbered = adapter.unnumbered or {}
  if ok and adapter.unnumbered[column.name] then
    adapter.log("info",
      ("column %s of table %s now has automatic numbering"):format(column.name, adapter.options.table))
  elseif not ok and not adapter.unnumbered[column.name] then
    adapter.log("warn", ("column %s of table %s lacks the automatic numbering that it has in the source, because %s")
      :format(column.name, adapter.options.table, message))
  end
  adapter.unnumbered[column.name] = not ok
  return true
end

local function add_auto_increments(adapter, description)
  local needs_numbering <const>, unnumbered <const> = {}, {}
  for _, source in ipairs(description.columns) do needs_numbering[source.name] = source.identity and source.not_null end
  for _, column in ipairs(adapter.target.columns) do
    if needs_numbering[column.name] and not column.is_counter then unnumbered[#unnumbered + 1] = column end
  end
  if not unnumbered[1] then return true end
  local ok, message, code = true, nil, nil
  for _, column in ipairs(unnumbered) do
    if ok then ok, message, code = add_auto_increment(adapter, column, description) end
  end
  adapter.target = nil
  if not ok then return nil, message, code end
  return adapter:load()
end

--- Creates or alters a destination table to match the description of a source table, as far as the options allow.
---@param adapter myco.table_adapter
---@param source_description myco.table_schema
---@param source string The name of the source table.
---@param is_mapped boolean True if the options name this table explicitly, so it may receive several source tables.
---@param copy_state myco.copy_state?
---@return true?
---@return string? message
---@return string? code
function M.follow(adapter, source_description, source, is_mapped, copy_state)
  local description <const>, err, err_code = override_key(source_description, adapter.options.key)
  if not description then return nil, err, err_code end
  local ok, message, code, is_missing = adapter:load()
  if is_missing and adapter.options.create then ok, message, code = create_table(adapter, description, source) end
  if not ok then return nil, message, code end
  local table_origin <const> = adapter.target.origin
  if not table_origin then return true end
  if not is_mapped and table_origin ~= source then
    return nil, ("table %s was created for the source table %s, so it does not receive %s: map that table with the "
      .. "option `tables`, such as tables = { [%q] = \"another_table\" }"):format(
      adapter.options.table, table_origin, source, source), "EINVAL"
  end
  ok, message, code = table_key.drop_old_key(adapter, description, source, copy_state)
  if ok then ok, message, code = check_generated_columns(adapter, description) end
  if ok and adapter:may_alter() then ok, message, code = alter_table(adapter, description) end
  if ok then ok, message, code = table_key.add_new_key(adapter, description, source, copy_state) end
  if ok and adapter.dialect.add_counter and not adapter.future_key then
    ok, message, code = add_auto_increments(adapter, description)
  end
  for _, column in ipairs(adapter.dialect.advance and description.columns or {}) do
    if ok and column.last_value then ok, message, code = adapter.dialect.advance(adapter, column) end
  end
  if not ok then return nil, message, code end
  adapter.description = description
  return true
end

return M
