-- Reads the structure of MySQL and MariaDB tables for `mycorrizal workflow finish` (workflow/finish/structure.lua). It
-- parses SHOW CREATE TABLE, because information_schema garbles expressions, and differs between the two servers.

local describe <const> = require "connectors.mysql.describe"
local mysql_session <const> = require "connectors.mysql.session"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local target_table <const> = require "connectors.mysql.target_table"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local quote_name <const>, find <const>, format <const> = mysql_session.quote_name, sql_syntax.find, sql_syntax.format

local TYPE_SUFFIXES <const> = { unsigned = true, zerofill = true }
local COLLATIONS_SQL <const> = [[select column_name, collation_name from information_schema.columns
  where table_schema = %s and table_name = %s]]
-- Reads the default of a column even if the table is empty.
local DEFAULT_SQL <const> = "select default(%s) from (select 1) a left join (select %s from %s limit 0) b on false"

local function qualify(schema, name) return ("%s.%s"):format(quote_name(schema), quote_name(name)) end

-- Returns the value that starts at `index`: a token, and the tokens that follow it without a space.
local function read_value(tokens, index)
  local last = index
  while last and tokens[last + 1] and tokens[last + 1].space == "" do last = last + 1 end
  return index and format(tokens, index, last), last
end

local function describe_collation(name)
  if not name or name:find "nopad_bin$" or name:find "0900_bin$" then return nil end
  return name:find "_ci$" and "ignores case" or name:find "_bin$" and "ignores trailing spaces" or "sorts by language"
end

local function parse_column(tokens, collations, result)
  local name <const>, _, type_end = tokens[1].text, read_value(tokens, 2)
  while tokens[type_end + 1] and TYPE_SUFFIXES[tokens[type_end + 1].text] do type_end = type_end + 1 end
  local default <const>, check <const> = read_value(tokens, find(tokens, "default")), find(tokens, "check")
  local generated <const> = find(tokens, "always", "as")
  local column <const> = {
    name = name, type = format(tokens, 2, type_end), not_null = find(tokens, "not", "null") ~= nil,
    default = default ~= "NULL" and default or nil, on_update = read_value(tokens, find(tokens, "on", "update")),
    is_counter = find(tokens, "auto_increment") ~= nil, comment = read_value(tokens, find(tokens, "comment")),
    generated = generated and format(tokens[generated]), check = check and format(tokens[check]),
    collation = collations[name], comparison = describe_collation(collations[name]),
    is_invisible = format(tokens):find " INVISIBLE%f[%W]" ~= nil and not generated,
    is_unsigned = find(tokens, "unsigned") ~= nil,
  }
  if column.not_null and tokens[2].text == "enum" then column.implicit_default = tokens[3][1].sql end
  if column.check == ("json_valid(%s)"):format(quote_name(name)) then
    column.type, column.check, column.collation, column.comparison = "json", nil, nil, nil
  elseif column.check then -- MariaDB stores a check that is written after a column with that column.
    table.insert(result.check, {
      name = ("%s_%s_check"):format(result.name, name), expression = column.check, column = name,
      definition = ("CHECK (%s)"):format(column.check),
    })
  end
  table.insert(result.columns, column)
end

local function parse_index(tokens)
  local key_end <const> = find(tokens, "key")
  local is_primary <const> = tokens[1].text == "primary"
  local list_index <const>, type <const> = is_primary and key_end or key_end + 1, tokens[1].text
  local index <const> = {
    name = is_primary and "PRIMARY" or tokens[key_end].text, is_primary = is_primary, parts = {},
    is_unique = is_primary or type == "unique", is_hash = find(tokens, "using", "hash") ~= nil,
    prefix = format(tokens, 1, key_end - 1), body = format(tokens, list_index),
    special = type ~= "key" and type ~= "unique" and not is_primary and type:upper() .. " indexes" or nil,
  }
  index.definition = index.prefix .. " " .. index.body
  for i, item in ipairs(sql_syntax.split(tokens[list_index])) do
    index.parts[i] = {
      column = item[1].kind == "name" and item[1].text or nil, is_descending = find(item, "desc") ~= nil,
      expression = item[1].kind == "group" and format(item[1]) or nil,
      prefix = item[2] and item[2].kind == "group" and tonumber(item[2][1].text) or nil,
    }
  end
  if index.name == target_table.KEY_HASH_INDEX then index.is_primary, index.is_hashed = true, true end
  return index
end

local function names_in(group)
  local names <const> = {}
  for i, item in ipairs(sql_syntax.split(group)) do names[i] = item[1].text end
  return names
end

local function parse_action(tokens, event)
  local index <const> = find(tokens, "on", event)
  local word <const> = index and tokens[index].text
  if word ~= "cascade" and word ~= "set" then return "" end
  return (" on %s %s"):format(event, word == "set" and "set " .. tokens[index + 1].text or word)
end

local function parse_constraint(tokens, result)
  local object <const> = { name = tokens[2].text, definition = format(tokens, 3) }
  local parent <const> = find(tokens, "references")
  if not parent then
    object.expression = format(tokens[4])
    object.special = tokens[5] and "constraints that are not enforced"
    return table.insert(result.check, object)
  end
  local is_qualified <const> = tokens[parent + 1].sql == "."
  local list_index <const> = parent + (is_qualified and 3 or 1)
  object.parent = qualify(is_qualified and tokens[parent].text or result.schema, tokens[list_index - 1].text)
  object.columns, object.referenced = names_in(tokens[parent - 2]), names_in(tokens[list_index])
  object.actions = parse_action(tokens, "delete") .. parse_action(tokens, "update")
  object.options = tokens[list_index + 1] and " " .. format(tokens, list_index + 1) or ""
  table.insert(result.foreign_key, object)
end

-- A conversion of the result would turn the emoji in expressions into question marks.
local function show_create_table(db, id)
  return db:query(("set character_set_results = binary; show create table %s; set character_set_results = utf8mb4")
    :format(id))[1][2]
end

-- Returns the constant default of a string column in one spelling for both servers. If it is not text in utf8mb3, MySQL
-- prints it in hexadecimal, and MariaDB as raw bytes or with question marks.
local function exact_default(db, id, column)
  local token <const>, other <const> = table.unpack(sql_syntax.parse(column.default))
  local is_hex <const> = token.kind == "word" and token.text:find "^0x"
  if other or not is_hex and token.kind ~= "string" then return column.default end
  if column.type:find "^%a*binary" then
    local bytes <const> = is_hex and db:query("select " .. token.text)[1][1] or token.text
    return bytes:find "[^ -~]" and "0x" .. text.to_hex(bytes) or sql_syntax.quote_text(bytes)
  end
  local name <const>, sql = quote_name(column.name), nil
  if is_hex and column.collation then
    sql = ("select convert(%s using %s)"):format(token.text, column.collation:match "^[^_]*")
  elseif db.engine == "mariadb" and token.text:find("?", 1, true) and not column.type:find "^%a*text" then
    sql = DEFAULT_SQL:format(name, name, id)
  end
  local value <const> = sql and column.collation and db:query(sql)[1][1]
  return value and sql_syntax.quote_text(value) or column.default
end

---@param db myco.finish.database
---@param from string The table as it follows FROM.
---@param is_source boolean?
---@return myco.finish.table
function M.read_table(db, from, is_source)
  local path <const>, collations <const> = sql_syntax.parse(from), {}
  local schema <const>, name <const> = path[3] and path[1].text or db.session.database, path[#path].text
  local result <const> = {
    id = qualify(schema, name), schema = schema, name = name, columns = {}, index = {}, check = {}, foreign_key = {},
    search_rank = schema == db.session.database and 1 or 2, -- An application may connect to any database.
  }
  for _, row in ipairs(db:query(COLLATIONS_SQL, schema, name)) do collations[row[1]] = row[2] or nil end
  local tokens <const> = sql_syntax.parse(show_create_table(db, result.id), true)
  local body_index <const> = tokens[4].kind == "group" and 4 or 6
  for _, clause in ipairs(sql_syntax.split(tokens[body_index])) do
    if clause[1].kind == "name" then
      parse_column(clause, collations, result)
    elseif clause[1].text == "constraint" then
      parse_constraint(clause, result)
    elseif find(clause, "key") then
      table.insert(result.index, parse_index(clause))
    end
  end
  for _, column in ipairs(result.columns) do
    column.default = column.default and exact_default(db, result.id, column)
  end
  local options <const> = format(tokens, body_index + 1)
  result.special = { options:find "PARTITION BY" and "partitioning" or nil }
  result.special[#result.special + 1] = find(tokens, "system", "versioning") and "system versioning" or nil
  result.collation = db:query("select table_collation from information_schema.tables where table_schema = %s and "
    .. "table_name = %s", schema, name)[1][1]
  if is_source then result.description = db.check(describe.describe_table(db.session, schema, name)) end
  return result
end

local function query_schemas(db, sql, schemas)
  local all_rows <const> = {}
  for _, schema in ipairs(schemas) do
    local rows <const> = db:query((sql:gsub("%$schema", function() return db:quote_text(schema) end)))
    table.move(rows, 1, #rows, #all_rows + 1, all_rows)
  end
  return all_rows
end

local SEQUENCES_SQL <const> = [[select table_schema, table_name from information_schema.tables
  where table_schema = $schema and table_type = 'SEQUENCE' order by 2]]
local SEQUENCE_SQL <const> = [[select next_not_cached_value, increment < 0,
  concat('increment by ', if(increment = 0, 1, increment), ' minvalue ', minimum_value, ' maxvalue ', maximum_value,
    ' start with ', start_value, ' cache ', greatest(cache_size, 1), if(cycle_option, ' cycle', ' no cycle')) from ]]

--- Returns the sequences of some MariaDB databases.
---@param db myco.finish.database
---@param schemas string[]
---@return myco.finish.sequence[]
function M.read_sequences(db, schemas)
  local sequences <const> = {}
  for i, name in ipairs(query_schemas(db, SEQUENCES_SQL, schemas)) do
    local id <const> = qualify(name[1], name[2])
    local row <const> = db:query(SEQUENCE_SQL .. id)[1]
    sequences[i] = {
      id = id, schema = name[1], name = name[2], last_value = row[1], is_called = false, is_descending = row[2] == "1",
      options = row[3],
    }
  end
  return sequences
end

local OTHER_OBJECTS_SQL <const> = [[
select if(table_type = 'VIEW', 'view', 'table'), table_schema, table_name from information_schema.tables
  where table_schema = $schema and table_type <> 'SEQUENCE' and left(table_name, 11) <> 'mycorrizal_'
union all select 'trigger', trigger_schema, concat(event_object_table, '.', trigger_name)
  from information_schema.triggers where trigger_schema = $schema
union all select lower(routine_type), routine_schema, routine_name from information_schema.routines
  where routine_schema = $schema
union all select 'event', event_schema, event_name from information_schema.events where event_schema = $schema
order by 1, 3]]

--- Returns the kind, the schema, the name and the ID of each table, and of everything that is not part of a table.
---@param db myco.finish.database
---@param schemas string[]
---@return string[][]
function M.list_other_objects(db, schemas)
  local rows <const> = query_schemas(db, OTHER_OBJECTS_SQL, schemas)
  for _, row in ipairs(rows) do row[4] = qualify(row[2], row[3]) end
  return rows
end

local NAMES_SQL <const> = [[
select 'index', table_schema, table_name, index_name from information_schema.statistics where table_schema = $schema
union all select constraint_type, table_schema, table_name, constraint_name from information_schema.table_constraints
  where table_schema = $schema and constraint_type in ('CHECK', 'FOREIGN KEY')]]
local KIND_BY_TYPE <const> = { index = "index", CHECK = "check", ["FOREIGN KEY"] = "foreign_key" }

--- Returns the namespace in which the name of an index or a constraint must be unique.
---@param db myco.finish.database
---@param kind string
---@param schema string
---@param table_name string
---@return string
function M.namespace(db, kind, schema, table_name)
  local is_per_table <const> = kind == "index" or kind == "check" and db.engine == "mariadb"
  return ("%s %s"):format(kind, is_per_table and qualify(schema, table_name) or schema)
end

--- Returns the names that are in use, each after its namespace.
---@param db myco.finish.database
---@param schemas string[]
---@return string[][]
function M.list_names(db, schemas)
  local names <const> = {}
  for i, row in ipairs(query_schemas(db, NAMES_SQL, schemas)) do
    names[i] = { M.namespace(db, KIND_BY_TYPE[row[1]], row[2], row[3]), row[4] }
  end
  return names
end

return M
