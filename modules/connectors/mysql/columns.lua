-- Builds the SQL for reading a MySQL table or query: the FROM clause, which names the rows `r`, and the column list.

local errors <const> = require "connectors.mysql.errors"
local mysql_session <const> = require "connectors.mysql.session"
local target_table <const> = require "connectors.mysql.target_table"

local M <const> = {}

---@class connectors.mysql.from
---@field sql string The table or subquery for a FROM clause, with the alias `r`.
---@field keys string[] The columns of the primary key.
---@field unique string[][]? The columns of each unique index of a table.
---@field columns string[] The names of a table's columns. The list is empty for a query.

---@class connectors.mysql.columns
---@field names string[]
---@field by_name table<string, { name: string, float: boolean, word: boolean }> `word` marks an ENUM or SET column.

--- Returns the FROM clause for the option `table` or `query`, with the table's primary key and columns.
---@param session connectors.mysql.session
---@param options { table: string?, query: string? }
---@return connectors.mysql.from?
---@return string? message
---@return string? code
function M.from_clause(session, options)
  if options.query then
    return { sql = ("(%s\n) as r"):format((options.query:gsub("[;%s]+$", ""))), keys = {}, columns = {} }
  end
  local table_info <const>, message, code = target_table.describe(session, options.table)
  if not table_info then return nil, message, code end
  table_info.sql = table_info.sql .. " as r"
  return table_info
end

---@param session connectors.mysql.session
---@param from connectors.mysql.from
---@return connectors.mysql.columns?
---@return string? message
---@return string? code
function M.find_columns(session, from)
  local names <const> = {}
  for i, name in ipairs(from.columns) do names[i] = mysql_session.quote_name(name) end
  local columns, err = session:columns("select * from " .. from.sql)
  if columns and #names > #columns then -- SELECT * omitted invisible columns, so ask for all of them by name.
    columns, err = session:columns(("select %s from %s"):format(table.concat(names, ", "), from.sql))
  end
  if not columns then return nil, errors.explain(err) end
  local column_set <const> = { names = {}, by_name = {} }
  for i, column in ipairs(columns) do column_set.names[i], column_set.by_name[column.name] = column.name, column end
  return column_set
end

--- Returns the SQL expression for a column. A FLOAT is converted to DOUBLE, because the server prints only six digits
--- of a FLOAT. For ordering, an ENUM is converted to its label's index, by which the server sorts it.
---@param column { name: string, float: boolean, word: boolean }
---@param for_ordering boolean?
---@return string
function M.column_sql(column, for_ordering)
  return ("r.%s%s"):format(mysql_session.quote_name(column.name),
    column.float and " + 0e0" or for_ordering and column.word and " + 0" or "")
end

--- Returns the SELECT list, and which of its columns are 4-byte floats.
---@param column_set connectors.mysql.columns
---@param wanted table<string, true>? The columns to select (default: all).
---@return string
---@return table<integer, boolean>
function M.select_list(column_set, wanted)
  local expressions, is_float = {}, {}
  for _, name in ipairs(column_set.names) do
    local column <const> = column_set.by_name[name]
    if not wanted or wanted[name] then
      local sql <const> = M.column_sql(column)
      expressions[#expressions + 1] = column.float and ("%s as %s"):format(sql, mysql_session.quote_name(name)) or sql
      is_float[#expressions] = column.float
    end
  end
  return table.concat(expressions, ", "), is_float
end

--- Returns the condition for the rows after a key, or up to it, such as a >= 1 and (a > 1 or a = 1 and b > 'x'). The
--- redundant first term is needed for MySQL to use an index.
---@param order string[] The key's expressions.
---@param operator ">"|"<="|"="
---@param key string[] SQL literals.
---@return string
function M.key_condition(order, operator, key)
  if operator == "=" then return ("(%s) = (%s)"):format(table.concat(order, ", "), table.concat(key, ", ")) end
  local last_index <const> = #order
  local sql = ("%s %s %s"):format(order[last_index], operator, key[last_index])
  for i = last_index - 1, 1, -1 do
    sql = ("(%s %s %s or %s = %s and %s)"):format(order[i], operator:sub(1, 1), key[i], order[i], key[i], sql)
  end
  return last_index > 1 and ("%s %s= %s and %s"):format(order[1], operator:sub(1, 1), key[1], sql) or sql
end

return M
