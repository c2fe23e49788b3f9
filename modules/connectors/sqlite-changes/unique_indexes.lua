-- Builds the conditions with which a trigger finds the rows that conflict with its row `new` in a unique index. REPLACE
-- deletes such rows without firing the delete trigger: https://www.sqlite.org/lang_conflict.html.

local sqlite_session <const> = require "connectors.sqlite.session"

local M <const> = {}

local quote_name <const>, quote_text <const> = sqlite_session.quote_name, sqlite_session.quote_text

---@class connectors.sqlite.unique_index
---@field name string? The hidden rowid and the primary key have none.
---@field schema_row integer? Its rowid in sqlite_schema, which VACUUM can change.
---@field condition string

local TERMS_SQL <const> = [[select i.name, t.seqno, t.name, t.coll, s.sql,
    (select sql from sqlite_schema where type = 'table' and name = %s collate nocase), s.rowid
  from pragma_index_list(%s) i, pragma_index_xinfo(i.name) t, sqlite_schema s
  where i."unique" and i.origin <> 'pk' and t.key and s.type = 'index' and s.name = i.name order by i.name, t.seqno]]

local ROWID_NAMES <const> = { "oid", "rowid", "_rowid_" } -- A column can have any of these names.
local CLOSERS <const> = { ["'"] = "'", ['"'] = '"', ["`"] = "`", ["["] = "]", ["--"] = "\n", ["/*"] = "*/" }

-- Returns SQL without its comments, and a copy of that in which quoted text is overwritten with underscores.
local function mask(sql)
  local code <const>, masked <const>, at = {}, {}, 1
  while at <= #sql do
    local opener <const> = CLOSERS[sql:sub(at, at + 1)] and sql:sub(at, at + 1) or sql:sub(at, at)
    local last <const> = CLOSERS[opener] and (select(2, sql:find(CLOSERS[opener], at + #opener, true)) or #sql) or at
    local piece <const> = #opener == 2 and " " or sql:sub(at, last)
    code[#code + 1], masked[#masked + 1], at = piece, #piece > 1 and ("_"):rep(#piece) or piece, last + 1
  end
  return table.concat(code), table.concat(masked)
end

-- Returns the items of a statement's first list, and the rest of the statement. Each item has its SQL, and an outline
-- of the same length, in lower case, in which quoted text and parentheses are overwritten.
local function split_list(sql)
  local code <const>, masked <const> = mask(sql)
  local first <const>, list <const>, rest <const> = masked:match "%f[(]()(%b())()"
  if not list then return {}, "" end
  local flat <const> = list:sub(2, -2):gsub("%b()", function(group) return ("#"):rep(#group) end):lower()
  local items <const> = {}
  for at, outline in flat:gmatch "()([^,]+)" do
    items[#items + 1] = { sql = code:sub(first + at, first + at + #outline - 1), outline = outline }
  end
  return items, code:sub(rest)
end

-- Returns the expressions of a CREATE INDEX statement, and the condition of a partial index. No pragma has them.
local function parse_index(sql)
  local expressions <const>, items <const>, rest <const> = {}, split_list(sql)
  for i, item in ipairs(items) do
    local order_at <const> = item.outline:find "%s+asc%s*$" or item.outline:find "%s+desc%s*$"
    expressions[i] = item.sql:sub(1, order_at and order_at - 1)
  end
  return expressions, rest:match "^%s*%a+(.+)"
end

--- Returns whether each column of a CREATE TABLE statement has a collation other than BINARY. No pragma reports that.
---@param sql string
---@return boolean[]
function M.find_collated_columns(sql)
  local columns <const> = {}
  for i, item in ipairs((split_list(sql))) do
    local collation_at <const> = item.outline:match ".*%f[%w_]collate%f[^%w]()"
    columns[i] = collation_at ~= nil and not item.sql:lower():find("^%W*binary%f[^%w_]", collation_at)
  end
  return columns
end

-- REPLACE stores the default instead of a null that the column rejects.
local function new_value(column)
  local value <const>, default <const> = "new." .. quote_name(column.name), column.not_null and column.default or ""
  return (tonumber(default) or default:find "^'") and ("coalesce(%s, %s)"):format(value, default) or value
end

local function mentioned_columns(columns, sql)
  local mentioned <const>, words <const> = {}, (" %s "):format(sql:lower())
  for _, column in ipairs(columns) do
    if words:find("[^%w_]" .. column.name:lower():gsub("%p", "%%%0") .. "[^%w_]") then
      mentioned[#mentioned + 1] = column
    end
  end
  return mentioned
end

-- Returns the value of an expression for the row `new`. It must name the inputs of generated columns, or a BEFORE
-- UPDATE trigger computes those from nulls.
local function new_result(columns, expression, table_sql)
  local inputs, fields = expression, { "1" }
  for _, column in ipairs(mentioned_columns(columns, expression)) do
    local code <const>, masked <const> = mask(column.is_generated and table_sql or "")
    for first, last in masked:lower():gmatch "%f[%w]as%s*()%b()()" do
      inputs = inputs .. code:sub(first --[[@as integer]], last - 1)
    end
  end
  for i, column in ipairs(mentioned_columns(columns, inputs)) do
    fields[i] = ("%s as %s"):format(new_value(column), quote_name(column.name))
  end
  return ("(select %s from (select %s))"):format(expression, table.concat(fields, ", "))
end

--- Returns the FROM item of a query that encloses a condition. SQLite refuses to drop a column if a trigger then has an
--- unresolved name. With this item, the condition's names for a dropped column resolve to null instead.
---@param columns connectors.sqlite.captured_column[]
---@param condition string
---@return string
function M.fallback_row(columns, condition)
  local fields <const> = { "null as " .. table.concat(ROWID_NAMES, ", null as ") } -- For a rebuild WITHOUT ROWID.
  for _, column in ipairs(mentioned_columns(columns, condition)) do
    fields[#fields + 1] = "null as " .. quote_name(column.name)
  end
  return ("(select %s) as new"):format(table.concat(fields, ", "))
end

--- Returns the conflicts in which REPLACE deletes a row with another key although no other index is involved: the
--- hidden rowid, and another spelling of a collated key.
---@param captured connectors.sqlite.captured_table
---@return connectors.sqlite.unique_index[]
function M.list_implicit(captured)
  local indexes <const>, by_name <const>, equal <const>, identical <const> = {}, {}, {}, {}
  for _, column in ipairs(captured.columns) do by_name[column.name:lower()] = column end
  for _, name in ipairs(captured.has_hidden_rowid and ROWID_NAMES or {}) do
    if not by_name[name] then indexes[1] = { condition = ("%s = new.%s"):format(name, name) } end
  end
  local is_collated = false
  for i, key in ipairs(captured.keys) do
    local comparison <const> = ("%s = %s collate "):format(quote_name(key), new_value(by_name[key:lower()]))
    equal[i], identical[i] = comparison .. quote_name(captured.key_collations[i]), comparison .. "binary"
    is_collated = is_collated or captured.key_collations[i] ~= "binary"
  end
  local condition <const> = ("%s and not (%s)"):format(table.concat(equal, " and "), table.concat(identical, " and "))
  indexes[#indexes + 1] = is_collated and { condition = condition } or nil
  return indexes
end

--- Returns the unique indexes of a table, except for its primary key.
---@param session connectors.sqlite.session
---@param name string
---@param columns connectors.sqlite.captured_column[]
---@return connectors.sqlite.unique_index[]?
---@return string? message
---@return string? code
function M.list(session, name, columns)
  local rows <const>, message, code = session:query(TERMS_SQL:format(quote_text(name), quote_text(name)))
  if not rows then return nil, message, code end
  local indexes <const>, by_name <const>, expressions = {}, {}, {}
  for _, column in ipairs(columns) do by_name[column.name] = column end
  for _, row in ipairs(rows) do
    local number <const>, column <const> = row[2] + 1, by_name[row[3]]
    if number == 1 then
      local partial
      if row[5] then expressions, partial = parse_index(row[5]) end
      indexes[#indexes + 1] = { name = row[1], schema_row = row[7], condition = ("(%s)"):format(partial or "1") }
    end
    local term <const> = column and quote_name(column.name) or expressions[number]
    local value <const> = column and not column.is_generated and new_value(column) or new_result(columns, term, row[6])
    local index <const> = indexes[#indexes]
    index.condition = ("%s and (%s) = %s collate %s"):format(index.condition, term, value, quote_name(row[4]))
  end
  return indexes
end

return M
