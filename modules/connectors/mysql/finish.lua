-- The statements of MySQL and MariaDB for `mycorrizal workflow finish`. See workflow/finish/plan.lua.

local describe <const> = require "connectors.mysql.describe"
local find_named <const> = require "mycorrizal.connector.find_named"
local mysql_session <const> = require "connectors.mysql.session"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local target_table <const> = require "connectors.mysql.target_table"
local type_mapping <const> = require "connectors.mysql.type_mapping"

local quote_name <const>, fingerprint <const> = mysql_session.quote_name, sql_syntax.fingerprint

local M <const> = {
  name_bytes_max = 64, type_of = type_mapping.type_of, SESSION_SQL = "set wait_timeout = 86400, foreign_key_checks = 1",
}

-- MariaDB fails to escape a string after a character set prefix when it stores an expression, so it gets no prefix.
local function escape_strings(tokens, is_mariadb)
  for i, token in ipairs(tokens) do
    if token.kind == "string" then
      token.sql = token.sql:gsub("\\", "\\\\")
      local prefix <const> = is_mariadb and i > 1 and tokens[i - 1].sql:match "^_%w+$"
      if prefix and prefix ~= "_binary" and token.text:find "['\\]" and utf8.len(token.text) then
        tokens[i - 1].sql = ""
      end
    else
      escape_strings(token, is_mariadb)
    end
  end
  return tokens
end

--- Converts a statement from standard SQL to MySQL's, in which a backslash starts an escape.
function M.escape(plan, sql)
  return sql_syntax.format(escape_strings(sql_syntax.parse(sql), plan.destination.engine == "mariadb"))
end

local INDEXED_CHARS_MAX <const> = target_table.KEY_SIZE_MAX // 4
local FIXED_PART_CHARS <const> = 8 -- The share of an index entry that is reserved for a column that is not a string.

-- MySQL 8 omits the display width of an integer type, and MariaDB prints it.
local function normalize_type(type)
  return (type:gsub(" comment '.*", ""):gsub("^(%a*int)%(%d+%)", "%1"):gsub("^(%a+)%(0%)$", "%1")
    :gsub("^year%(4%)", "year"))
end

local function has_hashed_key(pair) return find_named(pair.target.index, target_table.KEY_HASH_INDEX) ~= nil end

function M.has_type(pair, column, type)
  return normalize_type(column.type) == normalize_type(type) or has_hashed_key(pair) and column.type:find "^long" ~= nil
end

local function has_collation(plan, name)
  plan.collations = plan.collations or {}
  if plan.collations[name] == nil then
    plan.collations[name] = plan.destination.session:query(("select convert('' using %s) collate %s"):format(
      name:match "^[^_]*", name)) ~= nil
  end
  return plan.collations[name]
end

local HAS_EMOJI <const> = { utf8mb4 = true, utf16 = true, utf16le = true, utf32 = true }

function M.same_type(plan, pair, wanted)
  local source <const>, target <const> = wanted.source, wanted.target
  local collation = source.collation
  if collation and not has_collation(plan, collation) then
    plan:note(pair, "collation", source.name, ("the destination does not have %s"):format(collation))
    collation = target.collation
  end
  local is_same_server <const> = plan.source.engine == plan.destination.engine
  if source.type:find "^uuid" and not is_same_server then return nil end
  local has_type <const> = source.type == target.type or not is_same_server and M.has_type(pair, target, source.type)
  if has_type and collation == target.collation then return nil end
  if source.type:find("?", 1, true) and HAS_EMOJI[(source.collation or ""):match "^[^_]*"] then
    plan:note(pair, "enum", source.name, "the server prints characters such as emoji as ?, so its labels are unknown")
    return nil
  end
  -- MySQL remembers that a collation was explicit, so the table's default is left out.
  return source.type .. (collation and collation ~= pair.source.collation and " collate " .. collation or "")
end

local function is_inline_check(plan, check) return check.column ~= nil and plan.destination.engine == "mariadb" end

-- Returns what follows the type in a column's definition.
local function attributes_sql(column)
  local default <const> = column.default
  return table.concat {
    column.not_null and " not null" or " null", default and " default " .. default or "",
    column.on_update and " on update " .. column.on_update or "", column.is_counter and " auto_increment" or "",
    column.is_invisible and " invisible" or "", column.comment and " comment " .. column.comment or "",
    column.check and (" check (%s)"):format(column.check) or "",
  }
end

-- MySQL prints a number in a default with quotes, and MariaDB without.
local function attributes_key(column)
  return fingerprint((attributes_sql(column):gsub("default '([%d.-]+)'", "default %1")))
end

-- MySQL needs parentheses around an expression, and around any default of a TEXT, BLOB or JSON column.
local function default_sql(default, type)
  local is_long <const> = type:find "^%a*text" or type:find "^%a*blob" or type == "json"
  local is_plain <const> = default:lower():find "^current_timestamp" and type:find "^%a*time"
    or (#sql_syntax.parse(default) == 1 or tonumber(default) or default:find "^[bx]'%x*'$") and not is_long
  return is_plain and default or ("(%s)"):format(default)
end

local function wanted_attributes(plan, pair, wanted, type)
  local source <const>, target <const> = wanted.source, wanted.target
  local result <const> = setmetatable({ not_null = source.not_null or target.not_null }, { __index = target })
  if plan.is_same_engine and not wanted.described.is_cast then
    setmetatable(result, { __index = source }).not_null = source.not_null
    result.check = plan.destination.engine == "mariadb" and source.check
    result.default = source.default and (source.default:gsub("nextval(%b())", function(group)
      return plan.next_value[group:sub(2, -2)]
    end))
    if result.default and plan.destination.engine == "mysql" and result.default:find "nextval%(" then
      result.default = target.default or false
      plan:note(pair, "default", source.name, "MySQL has no sequences")
    elseif result.default and plan.source.engine ~= plan.destination.engine then
      result.default = default_sql(result.default, type)
    end
    return result
  end
  if wanted.default then result.default = default_sql(wanted.default, type) end
  if wanted.type then result.comment = wanted.type:match " comment ('.*)" or false end
  return result
end

local function plan_position(plan, pair, wanted)
  local db <const>, value <const> = plan.destination, wanted.described.last_value
  local rows <const> = db:query((db.engine == "mysql" and describe.NO_STATS_CACHE_SQL or "") .. [[
    select cast(%s as decimal(20)) + 1 from information_schema.tables where table_schema = %s and table_name = %s
      and coalesce(auto_increment, 1) <= cast(%s as decimal(20))]], value, pair.target.schema, pair.target.name, value)
  if not rows[1] then return end
  plan:add("position", pair, "advance AUTO_INCREMENT",
    ("alter table %s auto_increment = %s"):format(pair.target.id, rows[1][1]))
end

--- Changes all columns of a table in one statement, because each statement may copy the table.
---@param plan myco.finish.plan
---@param pair myco.finish.pair
---@param columns myco.finish.wanted_column[]
function M.plan_columns(plan, pair, columns)
  local clauses <const>, names <const>, collation <const> = {}, {}, pair.source.collation
  local default_collation = pair.target.collation
  if plan.is_same_engine and collation ~= default_collation and has_collation(plan, collation) then
    default_collation = collation
    plan:add("column", pair, "set the default collation", ("alter table %s default character set %s collate %s")
      :format(pair.target.id, collation:match "^[^_]*", collation))
  end
  for _, wanted in ipairs(columns) do
    local target <const> = wanted.target
    local has_own_collation <const> = target.collation and target.collation ~= default_collation
    local type <const> = wanted.type and wanted.type:gsub(" comment '.*", "")
      or target.type .. (has_own_collation and " collate " .. target.collation or "")
    local attributes <const> = wanted_attributes(plan, pair, wanted, type)
    if (wanted.type or attributes_key(attributes) ~= attributes_key(target)) and not target.generated then
      clauses[#clauses + 1] = ("modify %s %s%s"):format(quote_name(target.name), type, attributes_sql(attributes))
      names[#names + 1] = target.name
    end
    if wanted.described.identity and not attributes.is_counter then
      plan:note(pair, "sequence", target.name, "the column is not AUTO_INCREMENT")
    end
    if attributes.is_counter and wanted.described.last_value then plan_position(plan, pair, wanted) end
    if not plan.is_same_engine and wanted.described.type == "enum" then
      plan:note(pair, "enum", target.name, "the column is text, so it accepts other values and sorts alphabetically")
    end
  end
  if clauses[1] then
    plan:add("column", pair, "change the definition of " .. table.concat(names, ", "),
      ("alter table %s %s"):format(pair.target.id, table.concat(clauses, ", ")))
  end
end

local function plan_sequence(plan, sequence, existing)
  local id <const> = ("%s.%s"):format(quote_name(plan.target_schemas[1]), quote_name(sequence.name))
  plan.next_value[sequence.id] = ("nextval(%s)"):format(id)
  if not existing then
    local options <const> = sequence.options:gsub("no cycle", "nocycle") -- MariaDB reserves the extreme values.
      :gsub("9223372036854775807", "9223372036854775806"):gsub("9223372036854775808", "9223372036854775807")
    plan:add("sequence", nil, "create the sequence " .. id, ("create sequence %s %s"):format(id, options))
  end
  local distance <const> = existing
    and (tonumber(sequence.last_value) - tonumber(existing.last_value)) * (sequence.is_descending and -1 or 1)
  if not distance or distance > 0 or distance == 0 and sequence.is_called then
    plan:add("position", nil, "advance the sequence " .. id,
      ("select setval(%s, %s, %d)"):format(id, sequence.last_value, sequence.is_called and 1 or 0))
  end
end

--- A sequence that a column owns is its AUTO_INCREMENT. Only MariaDB has other sequences.
---@param plan myco.finish.plan
function M.plan_sequences(plan)
  local existing <const> = plan.destination.reader.read_sequences(plan.destination, { plan.target_schemas[1] })
  for _, sequence in ipairs(plan.sequences) do
    local user_count <const> = #(sequence.users or {})
    if user_count > 1 then
      plan:note(nil, "sequence", sequence.id, "the columns that share it are numbered independently")
    end
    if not sequence.table and plan.destination.engine == "mariadb" then
      plan_sequence(plan, sequence, find_named(existing, sequence.name))
    elseif not sequence.table then
      plan:note(nil, "sequence", sequence.id, "MySQL has no sequences; its position is " .. sequence.last_value)
    end
  end
end

function M.namespaces(plan, target, kind)
  return { plan.destination.reader.namespace(plan.destination, kind, target.schema, target.name) }
end

-- Returns the number of characters that each string column may have in an index entry.
local function chars_per_string(lengths, part_count)
  local left, sorted <const> = INDEXED_CHARS_MAX - FIXED_PART_CHARS * part_count, {}
  for _, length in pairs(lengths) do sorted[#sorted + 1] = length end
  table.sort(sorted)
  for i, length in ipairs(sorted) do
    if length > left // (#sorted - i + 1) then return left // (#sorted - i + 1) end
    left = left - length
  end
  return math.huge
end

local function planned_type(pair, name) return pair.retyped[name] or find_named(pair.target.columns, name).type end

-- Returns why MySQL cannot have a foreign key of another engine, or nil.
local function find_type_mismatch(pair, key)
  for i, name in ipairs(key.columns) do
    local type <const>, parent_type <const> = planned_type(pair, name), planned_type(key.parent_pair, key.referenced[i])
    if type:find "^long" or type:gsub("%b()", "") ~= parent_type:gsub("%b()", "") then
      return ("MySQL needs one type of limited length on both sides, but %s is %s and refers to %s"):format(
        name, type, parent_type)
    end
  end
end

local function string_lengths(pair, index)
  local lengths <const> = {}
  for i, part in ipairs(index.parts) do
    local type <const> = part.column and planned_type(pair, part.column) or ""
    lengths[i] = tonumber(type:match "^%a*char%((%d+)" or type:match "^%a*binary%((%d+)" or "")
      or (type:find "^%a*text" or type:find "^%a*blob") and math.huge or nil
  end
  return lengths
end

local function has_long_string(pair, expression)
  for _, column in ipairs(pair.target.columns) do
    if column.type:find "^long" and expression:find(quote_name(column.name), 1, true) then return true end
  end
  return false
end

-- A string that is too long is indexed by its start or, to be unique, by its hash. MariaDB hashes it automatically. A
-- unique index becomes partial through a part that is NULL outside its condition.
local function translated_index_body(plan, pair, index)
  local is_mariadb <const> = plan.destination.engine == "mariadb"
  local lengths <const>, parts <const> = string_lengths(pair, index), {}
  local chars_max <const>, has_expression = chars_per_string(lengths, #index.parts), index.is_unique and index.where
  for i, part in ipairs(index.parts) do
    parts[i] = part.column and quote_name(part.column) or ("(%s)"):format(part.expression)
    has_expression = has_expression or part.expression
    if (lengths[i] or 0) > chars_max and not (index.is_unique and is_mariadb) then
      parts[i] = index.is_unique and ("(sha2(%s, 256))"):format(parts[i]) or ("%s(%d)"):format(parts[i], chars_max)
    elseif part.expression and index.is_unique and has_long_string(pair, part.expression) then
      parts[i] = ("(sha2(%s, 256))"):format(part.expression) -- MySQL cannot index a result of unlimited length.
    end
    if part.expression and not index.is_unique and has_long_string(pair, part.expression) then
      return nil, "MySQL cannot index an expression of a column of unlimited length"
    end
    parts[i] = parts[i] .. (part.is_descending and " desc" or "")
  end
  if has_expression and is_mariadb then
    return nil, "MariaDB has no partial or expression indexes: index a generated column instead"
  end
  if index.where and index.is_unique then parts[#parts + 1] = ("(case when %s then 1 end)"):format(index.where) end
  local remark <const> = index.where and not index.is_unique and "it includes all rows" or nil
  return ("(%s)"):format(table.concat(parts, ", ")), remark
end

--- Returns the statement that creates an object and a remark, or nil and the reason, or false if none is needed.
function M.create(plan, pair, kind, object)
  local db <const>, name <const> = plan.destination, quote_name(object.name)
  local clause, remark
  if kind == "foreign_key" then
    local mismatch <const> = not plan.is_same_engine and find_type_mismatch(pair, object)
    if mismatch then return nil, mismatch end
    clause = ("constraint %s foreign key (%s) references %s (%s)%s"):format(name, db:quote_names(object.columns),
      object.parent, db:quote_names(object.referenced), plan.is_same_engine and object.options or object.actions)
    remark = object.is_deferrable and "it is checked immediately, because MySQL cannot defer it" or nil
  elseif kind == "check" then
    if is_inline_check(plan, object) then return false end
    clause = ("constraint %s %s"):format(name,
      plan.is_same_engine and object.definition or ("check (%s)"):format(object.expression))
  else
    local body = object.body
    if not plan.is_same_engine then body, remark = translated_index_body(plan, pair, object) end
    if not body then return nil, remark end
    local prefix <const> = object.is_unique and "unique key" or object.prefix or "key"
    clause = object.is_primary and "primary key " .. body or ("%s %s %s"):format(prefix, name, body)
  end
  if object.is_unvalidated then return nil, "it is NOT VALID in the source, so existing rows may violate it" end
  return ("alter table %s add %s"):format(pair.target.id, clause), remark
end

--- Returns a condition in the server's spelling, or nil if the server rejects it.
function M.normalize_condition(plan, pair, sql)
  local db <const> = plan.destination
  local is_valid <const> = db.session:query(M.escape(plan, ("explain %s select %s as c from %s"):format(
    db.engine == "mariadb" and "extended" or "format = traditional", sql, pair.target.id)))
  local warnings <const> = is_valid and db:query "show warnings"
  return warnings and fingerprint(warnings[#warnings][3])
end

local DROP_WORDS <const> = { index = "index", check = "constraint", foreign_key = "foreign key" }

function M.drop(_, pair, kind, object)
  if object.column then return "do 0" end -- It changes with its column.
  return ("alter table %s drop %s %s"):format(pair.target.id, DROP_WORDS[kind], quote_name(object.name))
end

--- Returns nil for a constraint, which MySQL cannot rename.
function M.rename(pair, kind, object, name)
  if kind ~= "index" then return nil end
  return ("alter table %s rename index %s to %s"):format(pair.target.id, quote_name(object.name), quote_name(name))
end

--- Gives a primary key the prefixes and the order that it has in the source.
function M.adjust_primary_key(plan, pair, existing, wanted)
  if existing.is_hashed or fingerprint(existing.body) == fingerprint(wanted.body) then return end
  plan:add("drop", pair, "change the primary key",
    ("alter table %s drop primary key, add primary key %s"):format(pair.target.id, wanted.body))
end

return M
