-- Builds the SQL with which sql_cascade.lua repeats foreign key actions, for PostgreSQL, MySQL and SQLite.

local M <const> = {}

local POSTGRES_TEXT_TYPES <const> = { text = true, varchar = true, bpchar = true, citext = true }
local FOLDING_COLLATIONS <const> = {
  general_ci = true, unicode_ci = true, unicode_520_ci = true, ["0900_ai_ci"] = true, ["0900_as_ci"] = true,
  uca1400_ai_ci = true, uca1400_as_ci = true,
}

---@param cascade myco.sql_cascade
---@param name string
---@return string
function M.name(cascade, name)
  local quote <const> = cascade.engine == "mysql" and "`" or '"'
  return quote .. name:gsub(quote, quote .. quote) .. quote
end

---@param cascade myco.sql_cascade
---@param target table
---@return string
function M.table(cascade, target) return target.only_sql or target.sql or M.name(cascade, target.table) end

local function find_column(target, name)
  for _, column in ipairs(target.columns) do
    if column.name == name then return column end
  end
  for _, column in ipairs(target.columns) do
    if column.name:lower() == name:lower() then return column end
  end
end

--- A missing column gets a qualifier, so that the database reports it. SQLite would read the name alone as a string.
---@param cascade myco.sql_cascade
---@param target table
---@param name string
---@return string
function M.column(cascade, target, name)
  local column <const> = find_column(target, name)
  return (column and "" or "missing_column.") .. M.name(cascade, column and column.name or name)
end

local function literal(cascade, target, column, value)
  if not value then return "null" end
  if column.type == "bytes" and value:find "^%x*$" then
    return (cascade.engine == "postgres" and "decode('%s', 'hex')" or "x'%s'"):format(value)
  end
  -- MySQL may compare a quoted number as a float, and SQLite as text.
  local is_number <const> = cascade.engine == "sqlite" and column.type == "integer" and value:find "^%-?%d+$"
      and math.type(tonumber(value)) == "integer"
    or cascade.engine == "mysql" and (column.type == "integer" or column.type == "decimal")
      and value:find "^%-?%d+%.?%d*$" and not (find_column(target, column.name) or {}).collation
  if is_number then return value end
  return cascade.engine == "sqlite" and "'" .. value:gsub("'", "''") .. "'" or cascade.session:quote_text(value)
end

-- Returns the expression with which PostgreSQL or SQLite imitates a column's collation. "C" folds only ASCII letters.
local function collation_format(cascade, column)
  if not column.is_folded then return "rtrim(%s)" end
  return cascade.engine == "postgres" and 'lower(%s collate "C")' or "lower(%s)"
end

--- Returns whether a MySQL collation compares printable ASCII without trailing spaces as if it were in lower case.
---@param collation string
---@return boolean
function M.folds_ascii(collation)
  return collation == "latin1_swedish_ci" or FOLDING_COLLATIONS[collation:match "^utf8%w*_(.*)"] ~= nil
end

--- Returns the SQL by which a column is compared, if it is not the column itself, whose index is then of no use.
---@param cascade myco.sql_cascade
---@param target table
---@param column myco.sql_cascade.column
---@return string?
function M.collated(cascade, target, column)
  local collation <const>, sql <const> = column.collation, M.column(cascade, target, column.name)
  if not collation or collation:find "_nopad_bin$" or collation:find "_0900_bin$" then return nil end
  local base_type <const> = cascade.engine == "postgres" and (find_column(target, column.name) or {}).base
  if base_type and not POSTGRES_TEXT_TYPES[base_type] then return nil end -- The column has a cast, such as to uuid.
  if cascade.engine ~= "mysql" then return collation_format(cascade, column):format(sql) end
  local own_collation <const> = (find_column(target, column.name) or {}).collation
  if own_collation == collation or column.is_folded and M.folds_ascii(own_collation or "") then return nil end
  if column.is_folded then return ("convert(%s using utf8mb4) collate utf8mb4_general_ci"):format(sql) end
  return ("convert(%s using %s) collate %s"):format(sql, collation:match "^%w*", collation:match "^[%w_]*")
end

--- Returns the condition for the rows in which the columns have one of the tuples of values.
---@param cascade myco.sql_cascade
---@param target table
---@param columns myco.sql_cascade.column[]
---@param tuples (string|false)[][]
---@return string
function M.condition(cascade, target, columns, tuples)
  local alternatives <const>, operands <const>, formats <const> = {}, {}, {}
  for i, column in ipairs(columns) do
    local collated <const> = M.collated(cascade, target, column)
    operands[i] = collated or M.column(cascade, target, column.name)
    formats[i] = collated and cascade.engine ~= "mysql" and collation_format(cascade, column) or "%s"
  end
  for n, tuple in ipairs(tuples) do
    local terms <const> = {}
    for i, column in ipairs(columns) do
      local value <const> = formats[i]:format(literal(cascade, target, column, tuple[i]))
      terms[i] = #columns > 1 and ("%s = %s"):format(operands[i], value) or value
    end
    alternatives[n] = table.concat(terms, " and ")
  end
  if #columns > 1 then return table.concat(alternatives, " or ") end
  return ("%s in (%s)"):format(operands[1], table.concat(alternatives, ", "))
end

--- Returns a statement without its condition. It deletes rows or, if `values` is set, assigns them to the foreign key.
---@param cascade myco.sql_cascade
---@param target table
---@param key myco.sql_cascade.key
---@param values (string|false)[]?
---@return string
function M.change(cascade, target, key, values)
  if not values then return "delete from " .. M.table(cascade, target) end
  local assignments <const>, is_assigned <const> = {}, {}
  for i, column in ipairs(key.columns) do
    local name <const> = M.column(cascade, target, column.name)
    assignments[i], is_assigned[name] = ("%s = %s"):format(name, literal(cascade, target, column, values[i])), true
  end
  for _, column in ipairs(cascade.engine == "mysql" and target.columns or {}) do
    local name <const> = M.name(cascade, column.name)
    if (column.type == "timestamp" or column.type == "datetime") and not is_assigned[name] then
      table.insert(assignments, ("%s = %s"):format(name, name)) -- Suppresses ON UPDATE CURRENT_TIMESTAMP.
    end
  end
  return ("update %s set %s"):format(M.table(cascade, target), table.concat(assignments, ", "))
end

--- Returns the SQL that reads a column in the form of a cascade record's values.
---@param cascade myco.sql_cascade
---@param target table
---@param column myco.sql_cascade.column
---@return string
function M.value(cascade, target, column)
  local sql <const> = M.column(cascade, target, column.name)
  if column.type ~= "bytes" then return cascade.engine == "sqlite" and ("cast(%s as text)"):format(sql) or sql end
  if cascade.engine == "postgres" then return ("encode(%s, 'hex')"):format(sql) end
  return ("case when %s is not null then hex(%s) end"):format(sql, sql)
end

local ENFORCED_SQL <const> = [[select from pg_constraint where contype = 'f' and conrelid = %s and confupdtype = 'c'
  and current_setting('session_replication_role') <> 'replica'
  and conkey <@ array(select attnum from pg_attribute where attrelid = conrelid and attname in (%s))]]

--- Returns a PostgreSQL query that has a row if the table's own foreign key will pass on an update of its parent.
---@param cascade myco.sql_cascade
---@param target table
---@param key myco.sql_cascade.key
---@return string
function M.is_enforced(cascade, target, key)
  local names <const> = {}
  for i, column in ipairs(key.columns) do
    names[i] = cascade.session:quote_text((find_column(target, column.name) or column).name)
  end
  return ENFORCED_SQL:format(cascade.session:quote_text(target.sql) .. "::regclass", table.concat(names, ", "))
end

return M
