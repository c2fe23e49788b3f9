-- Translates the expression of a default, a check constraint or an index to another database. It accepts only what has
-- the same meaning in both, and otherwise names the part that it cannot translate.

local failure <const> = require "mycorrizal.workflow.verify.failure"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local to_hex <const> = require("mycorrizal.text").to_hex

local M <const> = {}

---@class myco.finish.translation
---@field from "postgres"|"mysql"|"mariadb"|"sqlite"
---@field to "postgres"|"mysql"|"mariadb"|"sqlite"
---@field column fun(name: string): string?, myco.table_schema.column? Returns a column's SQL and its source type.
---@field is_number_as_boolean fun(name: string): boolean? A cast has made a boolean column of a number.
---@field ignores_case fun(name: string): boolean? Only the source ignores a column's case. Nil if it is not text.
---@field is_folded boolean? All text is put in lower case.
---@field sequence fun(name: string): string? Returns the expression for the next value of a sequence.
---@field precision integer? The fractional digits of the column whose default is translated.

local function set_of(words)
  local set <const> = {}
  for word in words:gmatch "%S+" do set[word] = true end
  return set
end

local KEYWORDS <const> = set_of "and or not is null in between case when then else end true false"
local OPERATORS <const> = set_of "= <> != < <= > >= + - * ,"
local LIKE_OPERATORS <const> = { ["~~"] = "like", ["!~~"] = "not like", like = "like" }
local NUMBER_CASTS <const> = set_of "smallint integer bigint numeric real double"
local TEXT_CASTS <const> = set_of "text character bpchar"
local FUNCTION_ALIASES <const> = {
  lcase = "lower", ucase = "upper", ifnull = "coalesce", btrim = "trim", character_length = "char_length",
  current_timestamp = "now", localtimestamp = "now", transaction_timestamp = "now", statement_timestamp = "now",
  clock_timestamp = "now", curdate = "current_date", gen_random_uuid = "uuid", uuid_generate_v4 = "uuid",
}
-- The SQL of each function in PostgreSQL, MySQL and SQLite. $ stands for the arguments, and # for the precision.
local FUNCTIONS <const> = {
  lower = { "lower($)", "lower($)", "lower($)" }, upper = { "upper($)", "upper($)", "upper($)" },
  abs = { "abs($)", "abs($)", "abs($)" }, coalesce = { "coalesce($)", "coalesce($)", "coalesce($)" },
  nullif = { "nullif($)", "nullif($)", "nullif($)" }, trim = { "btrim($)", "trim($)", "trim($)", is_unary = true },
  char_length = { "char_length($)", "char_length($)", "length($)" }, md5 = { "md5($)", "md5($)" },
  octet_length = { "octet_length($)", "octet_length($)", "length(cast($ as blob))" },
  left = { "left($)", "left($)" }, mod = { "mod($)", "mod($)" },
  now = { "now()", "current_timestamp(#)", "strftime('%Y-%m-%dT%H:%M:%fZ')" },
  current_date = { "current_date", "curdate()", "date()" }, uuid = { "gen_random_uuid()", "uuid()" },
  json_array = { "'[]'", "'[]'", "'[]'", is_constant = true },
  json_object = { "'{}'", "'{}'", "'{}'", is_constant = true },
}
local FUNCTION_INDEXES <const> = { postgres = 1, mysql = 2, mariadb = 2, sqlite = 3 }

local function reject(tokens, first, last)
  failure.check(nil, ("%s has no known equivalent"):format(sql_syntax.format(tokens, first, last or first)))
end

local translate_tokens

local function translate_function(context, tokens, index)
  local arguments <const> = tokens[index + 1] and tokens[index + 1].kind == "group" and tokens[index + 1] or nil
  local name = FUNCTION_ALIASES[tokens[index].text] or tokens[index].text
  if name == "length" then name = context.from == "postgres" and "char_length" or "octet_length" end
  if context.is_folded and name == "upper" then name = "lower" end
  local spec <const> = not (context.is_folded and name == "md5") and FUNCTIONS[name]
  local sql = spec and spec[FUNCTION_INDEXES[context.to]] or nil
  if name == "nextval" and arguments then
    sql = context.sequence(arguments[1].kind == "string" and arguments[1].text or sql_syntax.format(arguments))
  elseif sql and arguments and (spec.is_constant and arguments[1] or spec.is_unary and (arguments[2] or {}).sql ~= "::"
    and arguments[2]) then
    sql = nil
  elseif sql then
    sql = sql:gsub("[$#]", function(mark)
      return mark == "#" and tostring(context.precision or 6) or translate_tokens(context, arguments or {})
    end)
  end
  if not sql then reject(tokens, index, arguments and index + 1) end
  return sql, index + (arguments and 2 or 1)
end

-- Converts a PostgreSQL literal of a type that the other databases spell differently.
local function translate_literal(context, token, type)
  if NUMBER_CASTS[type] then return tonumber(token.text) and ("(%s)"):format(token.text) end
  if type == "bytea" then return ("x'%s'"):format(token.text:sub(3)) end
  if type == "timestamp" and token.text:find "^%d" then
    if context.to ~= "sqlite" then return sql_syntax.quote_text((token.text:gsub("%+00$", ""))) end
    return sql_syntax.quote_text((token.text:gsub(" ", "T"):gsub("%+00$", "Z")))
  end
  return type ~= "interval" and type ~= "regclass" and not token.text:find "^%-?infinity$" and token.sql
end

-- Returns whether a cast of something other than a string can be omitted. PostgreSQL prints its implicit casts.
local function is_redundant_cast(context, operand, type)
  while operand.kind == "group" and #operand == 1 do operand = operand[1] end
  local _, column = context.column(operand.text or "")
  if operand.kind == "number" then return type == "numeric" or type == "double" or not operand.text:find "%D" end
  if operand.text == "null" then return true end
  if not column then return TEXT_CASTS[type] or type == "numeric" end
  if TEXT_CASTS[type] then return column.type == "text" or column.type == "enum" end
  return column.type == "integer" and NUMBER_CASTS[type] or column.type == "decimal" and type == "numeric"
end

-- Returns the list in `ANY (ARRAY[…])`, which PostgreSQL may wrap in parentheses and casts.
local function find_array(group)
  while group[1] and group[1].kind == "group" do group = group[1] end
  return group[1] and group[1].text == "array" and group[2] or nil
end

local function is_operator(token)
  return token ~= nil and token.sql ~= "," and (OPERATORS[token.sql] or token.text == "in" or token.text == "between")
end

local function translate_column(context, tokens, index)
  local name <const> = tokens[index].text
  local sql <const>, column <const> = context.column(name)
  if not sql then failure.check(nil, ("the destination lacks the column %s"):format(name)) end
  local is_operand <const> = is_operator(tokens[index - 1]) or is_operator(tokens[index + 1])
  if is_operand and context.is_number_as_boolean(name) then return sql .. "::integer" end
  -- SQLite stores long decimals as text, which would compare as text.
  return context.to == "sqlite" and column.type == "decimal" and ("cast(%s as numeric)"):format(sql) or sql
end

local function translate_word(context, tokens, index)
  local token <const>, following <const> = tokens[index], tokens[index + 1] or {}
  local is_truth <const> = token.text == "true" or token.text == "false"
  if is_truth and context.to == "postgres" and (is_operator(tokens[index - 1]) or is_operator(tokens[index + 1])) then
    return token.text == "true" and "1" or "0", index + 1 -- In MySQL, these are numbers.
  end
  if KEYWORDS[token.text] then return token.text, index + 1 end
  if token.text == "mod" and context.from == "mariadb" then return "%", index + 1 end -- Its spelling of the operator.
  if following.kind == "string" and token.text:find "^_utf8" then return following.sql, index + 2 end
  if context.from == "postgres" and following.kind ~= "group" and context.column(token.text) then
    return translate_column(context, tokens, index), index + 1
  end
  return translate_function(context, tokens, index)
end

local function translate_operator(context, tokens, index)
  local token <const>, following <const> = tokens[index], tokens[index + 1] or {}
  local membership <const> = token.sql == "=" and following.text == "any" and "in"
    or token.sql == "<>" and following.text == "all" and "not in"
  local array <const> = membership and following.kind == "word" and find_array(tokens[index + 2])
  if array then return ("%s (%s)"):format(membership, translate_tokens(context, array)), index + 3 end
  if LIKE_OPERATORS[token.text] and context.to ~= "sqlite" then return LIKE_OPERATORS[token.text], index + 1 end
  if not OPERATORS[token.sql] and token.sql ~= "%" then reject(tokens, index) end
  return token.sql, index + 1
end

local function translate_item(context, tokens, index)
  local token <const> = tokens[index]
  if token.kind == "group" then return ("(%s)"):format(translate_tokens(context, token)), index + 1 end
  if token.kind == "string" or token.kind == "number" then return token.sql, index + 1 end
  if token.kind == "name" then return translate_column(context, tokens, index), index + 1 end
  if token.kind == "word" and token.text ~= "like" then return translate_word(context, tokens, index) end
  return translate_operator(context, tokens, index)
end

function translate_tokens(context, tokens)
  local parts <const>, index = {}, 1
  while tokens[index] do
    local start <const> = index
    local sql
    sql, index = translate_item(context, tokens, index)
    while tokens[index] and tokens[index].sql == "::" do
      local type <const>, stop <const> = tokens[index + 1].text, sql_syntax.skip_cast(tokens, index)
      if tokens[start].kind == "string" then
        sql = tokens[stop - 1].kind ~= "list" and translate_literal(context, tokens[start], type)
      else
        sql = is_redundant_cast(context, tokens[start], type) and sql
      end
      if not sql then reject(tokens, start, stop - 1) end
      index = stop
    end
    local last <const> = tokens[index - 1]
    local has_case <const> = last.kind == "string" and last.text:find "[%a\128-\255]"
      or last.kind == "name" and context.ignores_case(last.text)
    parts[#parts + 1] = context.is_folded and has_case and ("lower(%s)"):format(sql) or sql
  end
  return table.concat(parts, " ")
end

--- Returns an expression in the SQL of the destination, or nil and the reason.
---@param sql string
---@param context myco.finish.translation
---@return string?
---@return string? reason
function M.translate(sql, context) return failure.catch(translate_tokens, context, sql_syntax.parse(sql)) end

-- Stores a text column whose content matters at `found[true]` if it ignores case, and at `found[false]` otherwise.
local function find_text_columns(context, tokens, found)
  for i, token in ipairs(tokens) do
    local is_measured <const> = i > 1 and tokens[i - 1].kind == "word" and tokens[i - 1].text:find "length$"
    if token.kind == "group" and not is_measured then find_text_columns(context, token, found) end
    if token.kind == "name" and (tokens[i + 1] or {}).text ~= "is" and context.ignores_case(token.text) ~= nil then
      found[context.ignores_case(token.text)] = token.text
    end
  end
  return found
end

--- Like translate(), but ignores case where the source's collation does. A result may be followed by a remark.
---@param sql string
---@param context myco.finish.translation
---@return string?
---@return string? reason
function M.translate_condition(sql, context)
  local columns <const> = find_text_columns(context, sql_syntax.parse(sql), {})
  if columns[true] and columns[false] then
    return nil, ("the column %s ignores case, and the column %s does not"):format(columns[true], columns[false])
  end
  context.is_folded = columns[true] ~= nil
  local result <const>, reason = M.translate(sql, context)
  return result, reason or columns[true] and "it ignores case, as in the source, but not accents or trailing spaces"
end

local function literal_of(sql)
  local tokens = sql_syntax.parse(sql)
  while #tokens == 1 and tokens[1].kind == "group" do tokens = tokens[1] end
  if #tokens == 1 and tokens[1].kind == "string" then return tokens[1].text end
  local text <const> = sql_syntax.format(tokens):gsub(" ", "")
  return (tonumber(text) and not text:find "x" or text == "true" or text == "false") and text or nil
end

local function bytes_literal(context, hex) return (context.to == "postgres" and "'\\x%s'" or "x'%s'"):format(hex) end

local IS_NUMBER <const> = set_of "integer decimal float"
local DIGIT_BY_TRUTH <const> = { ["true"] = "1", ["false"] = "0" }

--- Translates the default of a column. A constant is spelled as the type of the destination's column needs it.
---@param sql string
---@param column myco.table_schema.column
---@param context myco.finish.translation
---@return string?
---@return string? reason
function M.translate_default(sql, column, context)
  local bits <const> = context.from ~= "postgres" and sql:match "^b'([01]+)'$"
  local hex <const> = sql:match "^%(?0x(%x*)%)?$" or sql:match "^[xX]'(%x*)'$" or sql:match "^'\\x(%x*)'::bytea$"
  if hex then return bytes_literal(context, hex) end
  if column.type == "array" and sql:find "^'{}'::" then return "'[]'" end
  context.precision = column.precision
  local result, reason = bits and ("%d"):format(tonumber(bits, 2)), nil
  if not result then result, reason = M.translate(sql, context) end
  local text = result and literal_of(result)
  if not text then return result, reason end
  if column.type == "boolean" then
    text = DIGIT_BY_TRUTH[text] or text
    return context.to == "postgres" and tostring(text ~= "0") or text
  end
  if IS_NUMBER[column.type] and tonumber(text) then
    return text:find "^[^.eE]*%.%d*$" and (text:gsub("%.?0*$", "")) or text
  end
  if column.postgres == "interval" then text = text .. " microseconds" end
  if column.type == "bytes" then return bytes_literal(context, to_hex(text)) end
  local is_date <const> = column.type == "date" or column.type == "timestamp"
  if is_date and context.to == "postgres" and text:find "^0000%-00%-00" then return "'-infinity'" end
  if is_date or column.type == "time" then text = text:gsub("(:%d%d)%.0+$", "%1") end
  return sql_syntax.quote_text(text)
end

return M
