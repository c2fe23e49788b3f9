-- Creates and alters PostgreSQL tables to match a source table's schema. See myco.described_table.dialect.

local described_table <const> = require "mycorrizal.connector.described_table"
local dependents <const> = require "connectors.postgres.dependents"
local errors <const> = require "connectors.postgres.errors"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local table_name <const> = require "connectors.postgres.table_name"
local type_mapping <const> = require "connectors.postgres.type_mapping"

local M <const> = {
  type_of = type_mapping.type_of, parse = type_mapping.parse, engines = { postgres = true }, name_bytes_max = 63,
}

local quote_name <const>, enum_name <const> = type_mapping.quote_name, type_mapping.enum_name

local IDENTIFIER_BYTES_MAX <const> = M.name_bytes_max -- The server truncates longer names.

---@param dest myco.table_adapter
---@return connectors.postgres.target
local function target_table_of(dest) return dest.target --[[@as connectors.postgres.target]] end

-- Creates a schema if it is missing. Checks first, because CREATE SCHEMA IF NOT EXISTS always needs a privilege.
local function create_schema(session, name)
  local rows <const>, err = session:execute("select from pg_namespace where nspname = " .. session:quote_text(name))
  if not rows then return nil, errors.explain(err) end
  if rows[1] then return true end
  return session:query("create schema if not exists " .. quote_name(name))
end

local ENUM_LABELS_SQL <const> = [[select enumlabel from pg_type t left join pg_enum on enumtypid = t.oid
  where t.oid = to_regtype(%s) order by enumsortorder]]

-- Warns if an existing enum type has its labels in another order than the source. PostgreSQL cannot reorder them.
local function warn_if_enum_order_differs(dest, name, labels, label_indexes)
  local previous_index = 0
  for _, label in ipairs(labels) do
    if (label_indexes[label] or previous_index) < previous_index then
      return described_table.warn_once(dest, ("the enum type %s has its labels in another order than in the source, so "
        .. "its values sort and compare differently: replace the type in the destination as you did in the source")
        :format(name))
    end
    previous_index = label_indexes[label] or previous_index
  end
end

local function create_enum(dest, column)
  local session <const> = dest.session()
  local name <const>, labels <const> = enum_name(column.enum), column.values
  local rows <const>, err = session:execute(ENUM_LABELS_SQL:format(session:quote_text(name)))
  if not rows then return nil, errors.explain(err) end
  local parts <const> = {}
  if not rows[1] then
    local ok <const>, message, code = create_schema(session, column.enum.schema)
    if not ok then return nil, message, code end
    for i, label in ipairs(labels) do parts[i] = session:quote_text(label) end
    return session:query(("create type %s as enum (%s)"):format(name, table.concat(parts, ", ")))
  end
  local label_indexes <const> = {}
  for index, row in ipairs(rows) do label_indexes[row[1] or false] = index end
  warn_if_enum_order_differs(dest, name, labels, label_indexes)
  for i = #labels, 1, -1 do
    if not label_indexes[labels[i]] then
      parts[#parts + 1] = ("alter type %s add value if not exists %s%s;"):format(
        name, session:quote_text(labels[i]), labels[i + 1] and " before " .. session:quote_text(labels[i + 1]) or "")
    end
  end
  if not parts[1] then return true end
  return session:query(table.concat(parts))
end

---@param dest myco.table_adapter
---@param description myco.table_schema
---@return true?
---@return string? message
---@return string? code
function M.prepare(dest, description)
  for _, column in ipairs(description.columns) do
    if #column.name > IDENTIFIER_BYTES_MAX then
      return nil, ("the name of the column %s is longer than the %d bytes that PostgreSQL allows"):format(
        column.name, IDENTIFIER_BYTES_MAX), "EINVAL"
    end
    local element_type <const> = column.element or column
    if element_type.enum then
      local ok <const>, message, code = create_enum(dest, element_type)
      if not ok then return nil, message, code end
    end
  end
  return true
end

local function column_definition(column, type)
  local generated_sql <const> = column.generated and (" generated always as (%s) stored"):format(column.generated) or ""
  return ("%s %s%s"):format(quote_name(column.name), type, generated_sql)
end

-- Returns a column comment that preserves the original generation expression, which PostgreSQL may reformat.
local function generated_comment(column) return "Generated in the source as " .. column.generated end

local function comment_statement(session, sql, column)
  return ("comment on column %s.%s is %s;"):format(sql, quote_name(column.name),
    session:quote_text(generated_comment(column)))
end

---@param dest myco.table_adapter
---@param source myco.table_schema.column
---@param type string
---@return boolean
function M.computes(dest, source, type)
  local existing_column <const> = target_table_of(dest).generated[source.name]
  return existing_column ~= nil and existing_column.declared == type
    and (existing_column.expression == source.generated or existing_column.comment == generated_comment(source))
end

-- These errors mean that a function or a type in the expression of a generated column does not exist.
local UNDEFINED_OBJECT_SQLSTATES <const> = { ["42883"] = true, ["42704"] = true, ["3F000"] = true }

local function warn_of_missing_generated_column(dest, name, err)
  dest.log("warn", ("table %s lacks the generated column %s: %s"):format(dest.options.table, name, err.message))
end

local SERIAL_BY_BITS <const> = { [16] = "smallserial", [32] = "serial", [64] = "bigserial" }

local function is_used_in_expression(description, column)
  for _, other in ipairs(description.columns) do
    local words <const> = (" %s "):format(sql_syntax.fingerprint(other.generated))
    if words:find((" %s "):format(column.name), 1, true) then return true end
  end
  return false
end

-- Returns the SQL that creates a table. Identity columns are created as bigserial, because a serial column can later be
-- changed to any type. Their sequences remain bigint.
local function create_table_sql(session, sql, description, with_generated)
  local parts <const>, follow_ups <const>, keys <const> = {}, {}, {}
  for _, column in ipairs(description.columns) do
    local type <const> = M.type_of(column, description)
    if column.identity and column.not_null and is_used_in_expression(description, column) then
      parts[#parts + 1] = column_definition(column, SERIAL_BY_BITS[column.bits]) -- Its type cannot be altered.
    elseif column.identity and column.not_null then
      parts[#parts + 1] = column_definition(column, "bigserial")
      follow_ups[#follow_ups + 1] = ("alter table %s alter %s type %s;"):format(sql, quote_name(column.name), type)
    elseif with_generated or not column.generated then
      parts[#parts + 1] = column_definition(column, type) .. (column.not_null and " not null" or "")
      if column.generated then follow_ups[#follow_ups + 1] = comment_statement(session, sql, column) end
    end
  end
  for i, key in ipairs(description.key) do keys[i] = quote_name(key) end
  if keys[1] then parts[#parts + 1] = ("primary key (%s)"):format(table.concat(keys, ", ")) end
  return ("create table %s (%s); %s"):format(sql, table.concat(parts, ", "), table.concat(follow_ups))
end

-- Returns the schema to create for a new table. It cannot be parsed from `name`, whose parts may contain dots.
local function schema_to_create(name, description, resolved)
  local source_schema <const> = description.schema
  return source_schema and name == ("%s.%s"):format(source_schema, description.table) and source_schema
    or resolved.schema
end

---@param dest myco.table_adapter
---@param description myco.table_schema
---@param comment string
---@return true?
---@return string? message
---@return string? code
function M.create(dest, description, comment)
  local session <const>, name <const> = dest.session(), dest.options.table
  local resolved_name, message, code = table_name.resolve(session, name)
  if not resolved_name then return nil, message, code end
  local schema <const> = schema_to_create(name, description, resolved_name)
  local ok = true
  if schema then ok, message, code = create_schema(session, schema) end
  if ok then ok, message, code = M.prepare(dest, description) end
  if ok then resolved_name, message, code = table_name.resolve(session, name) end
  if not ok or not resolved_name then return nil, message, code end
  local comment_sql <const> = ("comment on table %s is %s"):format(resolved_name.sql, session:quote_text(comment))
  local err
  ok, err = session:execute(create_table_sql(session, resolved_name.sql, description, true) .. comment_sql)
  if ok or err.state == "42P07" then return true end -- Another process has just created it.
  if not UNDEFINED_OBJECT_SQLSTATES[err.state] then return nil, errors.explain(err) end
  -- Create the table without its generated columns. M.alter then tries to add each of them.
  return session:query(create_table_sql(session, resolved_name.sql, description, false) .. comment_sql)
end

local function alter_type_clause(name, old, new)
  local using_expr = ("%s::%s"):format(name, new)
  if new == "bytea" then using_expr = ("convert_to(%s::text, 'UTF8')"):format(name) end
  if old == "bytea" then using_expr = name end
  return ("alter %s type %s using %s"):format(name, new, using_expr)
end

---@param dest myco.table_adapter
---@param changes myco.described_table.change[]
---@return true?
---@return string? message
---@return string? code
function M.alter(dest, changes)
  for _, change in ipairs(changes) do
    local name <const>, parts <const> = quote_name(change.name), {}
    if change.drops_expression then
      parts[1] = ("alter %s drop expression"):format(name)
    elseif not change.column then
      parts[1] = "add if not exists " .. column_definition(change.source, change.type)
    elseif change.type then
      parts[1] = alter_type_clause(name, change.column.declared, change.type)
    end
    if change.drops_not_null then parts[#parts + 1] = ("alter %s drop not null"):format(name) end
    if change.drops_not_null and change.column.is_counter then
      parts[#parts + 1] = ("alter %s drop default"):format(name)
    end
    local sql <const>, is_generated <const> = target_table_of(dest).sql, change.source and change.source.generated
    local alter_sql <const> = ("alter table %s %s; %s"):format(
      sql, table.concat(parts, ", "), is_generated and comment_statement(dest.session(), sql, change.source) or "")
    local ok, err = dest.session():execute(alter_sql)
    if not ok and change.column and change.type and (errors.is_table_error(err) or errors.is_data_error(err)) then
      ok, err = dependents.change_type(dest, target_table_of(dest).id, change.name, alter_sql)
    end
    if not ok and is_generated and UNDEFINED_OBJECT_SQLSTATES[err.state] then
      warn_of_missing_generated_column(dest, change.name, err)
    elseif not ok and err.state == "0A000" and change.type and next(target_table_of(dest).generated) then
      local message <const>, code = errors.explain(err)
      return nil, message .. ". If a generated column uses the column, drop the generated column in the destination. "
        .. "The workflow adds it again if the source still has it", code
    elseif not ok then
      return nil, errors.explain(err)
    end
  end
  return true
end

---@param dest myco.table_adapter
---@param key string[]
---@return any ok
---@return string? message
---@return string? code
function M.set_key(dest, key)
  local session <const>, target <const>, names <const> = dest.session(), target_table_of(dest), {}
  for i, name in ipairs(key) do names[i] = quote_name(name) end
  if key[1] then
    return session:query(("alter table %s add primary key (%s)"):format(target.sql, table.concat(names, ", ")))
  end
  local rows <const>, message, code =
    session:query(("select conname from pg_constraint where conrelid = %s and contype = 'p'"):format(target.id))
  if not rows or not rows[1] then return nil, message or "its key is not a primary key", code or "EINVAL" end
  local ok <const>, err = dependents.drop_key(dest, target.id,
    ("alter table %s drop constraint %s"):format(target.sql, quote_name(rows[1][1])))
  if not ok then return nil, errors.explain(err) end
  return true
end

--- Returns a statement that raises a column's sequence to the value of an SQL expression, or to its maximum, which
--- can be lower than in the source until `finish` runs again. It never lowers it.
---@param session connectors.postgres.session
---@param column { sequence: string? }
---@param value string
---@return string
function M.raise_sequence_sql(session, column, value)
  local sequence <const> = session:quote_text(column.sequence)
  return ([[select setval(%s, least(v, seqmax)::bigint) from (select %s as v) highest, pg_sequence
    where seqrelid = %s::regclass and v > coalesce(pg_sequence_last_value(seqrelid), 0);]]):format(
    sequence, value, sequence)
end

---@param dest myco.table_adapter
---@param source myco.table_schema.column
---@return true?
---@return string? message
---@return string? code
function M.advance(dest, source)
  local session <const> = dest.session()
  for _, column in ipairs(target_table_of(dest).columns) do
    if column.name == source.name and column.sequence then
      return session:query(M.raise_sequence_sql(session, column, session:quote_text(source.last_value) .. "::numeric"))
    end
  end
  return true
end

-- Selects: has a default, is numeric, the column's sequence (if any), a name for a new sequence, the table's owner.
local COLUMN_SEQUENCE_SQL <const> = [[
select atthasdef or attidentity <> '', atttypid = any ('{int2,int4,int8,numeric}'::regtype[]),
  pg_get_serial_sequence(attrelid::regclass::text, attname),
  format('%%s.mycorrizal_%%s_%%s_seq', relnamespace::regnamespace, attrelid, attnum),
  pg_get_userbyid(relowner)
from pg_attribute join pg_class c on c.oid = attrelid where attrelid = %s and attname = %s]]

--- Makes a column auto-increment, with a sequence that continues after its values. An existing default is kept.
---@param dest myco.table_adapter
---@param column connectors.postgres.column
---@return boolean?
---@return string? message
---@return string? code
function M.add_counter(dest, column)
  local session <const>, target <const>, name <const> = dest.session(), target_table_of(dest), quote_name(column.name)
  local rows <const>, err = session:execute(COLUMN_SEQUENCE_SQL:format(target.id, session:quote_text(column.name)))
  if not rows then return nil, errors.explain(err) end
  local row <const> = rows[1]
  if not row then return false, "the column was dropped" end
  if row[1] == "t" then return true end
  if row[2] ~= "t" then return false, ("its type is %s"):format(column.declared) end
  local sequence <const> = row[3] or row[4]
  local create_sql <const> = row[3] and "" or ([[create sequence if not exists %s; alter sequence %s owner to %s;
    alter sequence %s owned by %s.%s;]]):format(sequence, sequence, quote_name(row[5]), sequence, target.sql, name)
  local ok <const>, alter_error = session:execute(("%s alter table %s alter %s set default nextval(%s); %s"):format(
    create_sql, target.sql, name, session:quote_text(sequence),
    M.raise_sequence_sql(session, { sequence = sequence }, ("(select max(%s) from %s)"):format(name, target.sql))))
  if ok then return true end
  if alter_error.state == "42501" then return false, "of missing privileges: " .. alter_error.message end
  return nil, errors.explain(alter_error)
end

local DATE_KINDS <const> = { date = true, timestamp = true, timestamp_zone = true }

--- Changes a column's type after it has rejected a value. Only text can store a MySQL date such as 2026-00-00, and
--- json, unlike jsonb, can store \u0000.
---@param dest myco.table_adapter
---@param column connectors.postgres.column
---@return boolean?
---@return string? message
---@return string? code
function M.relax(dest, column)
  local name <const> = quote_name(column.name)
  if column.key or not DATE_KINDS[column.kind] and column.declared ~= "jsonb" then return false end
  if column.declared == "jsonb" then
    return dest.session():query(("alter table %s alter %s type json"):format(target_table_of(dest).sql, name))
  end
  return dest.session():query(("alter table %s alter %s type text using replace(%s::text, '-infinity', '%s')"):format(
    target_table_of(dest).sql, name, name, column.kind == "date" and "0000-00-00" or "0000-00-00 00:00:00"))
end

return M
