-- Finds the comparisons in a step's expressions that can have another result in the SQL of the step's source.

local M <const> = {}

local IGNORES_CASE <const> = "the condition compares the column %s exactly, but the source may ignore case, accents or "
  .. "trailing spaces: compare lower(%s) with lowercase text, or write text(%s) for an exact comparison"
local ORDER <const> = "the condition uses the order of bytes for the column %s, but the source may use another order: "
  .. "list the values with `in`, or write text(%s) for the order of bytes"
local NUMBER <const> = "the condition compares the text column %s with a number, which no string equals: put the "
  .. "number in quotes, or write number(%s)"
local SPELLING <const> = "the condition does not read the string as the type of the column %s, as the source would: "
  .. "compare text(%s) with the value as `workflow try` shows it"

local IS_EQUALITY <const> = { ["="] = true, ["=="] = true, ["!="] = true, ["<>"] = true, ["~="] = true, ["in"] = true }
local IS_ORDER <const> = { ["<"] = true, ["<="] = true, [">"] = true, [">="] = true }
local IS_SEARCH <const> = { starts_with = true, ends_with = true, contains = true, matches = true }
local IS_NEGATION <const> = { ["!="] = true, ["<>"] = true, ["~="] = true, ["!"] = true, ["not"] = true }
local IS_SEPARATOR <const> = { ["and"] = true, ["or"] = true, ["&&"] = true, ["||"] = true, [","] = true }
local IS_CONSTANT <const> = { null = true, ["true"] = true, ["false"] = true, is = true }
local TOKEN_PATTERNS <const> = {
  { "string", "^'([^']*)'()" }, { "string", '^"([^"]*)"()' }, { "field", "^`([^`]*)`()" },
  { "number", "^(%-?%d[%w.]*)()" }, { "word", "^([%w_.@$\128-\255]+)()" }, { "symbol", "^([<>=!~&|]+)()" },
  { "symbol", "^(.)()" },
}

--- An occurrence of a field in an expression.
---@class myco.workflow.field_use
---@field field string
---@field operator string? The comparison or the search that has the field itself as an operand.
---@field operands { string: string?, number: string?, field: string?, symbol: string? }[] Its other operands.
---@field matches_null boolean The field is negated and never tested for null, so a null can satisfy the condition.

local function list_expressions(step)
  local list <const> = { step.kind == "filter" and step.options.where or nil }
  for i, route in ipairs(step.kind == "route" and step.options.routes or {}) do list[i] = route:match ":(.*)" end
  for _, formula in pairs(step.kind == "compute" and step.options.fields or {}) do list[#list + 1] = formula end
  return list
end

local function tokenize(expression)
  local tokens <const>, at = {}, expression:find "%S"
  while at do
    for _, entry in ipairs(TOKEN_PATTERNS) do
      local kind, value, after = entry[1], expression:match(entry[2], at)
      if value then
        local word <const> = kind == "word" and value:lower()
        if word then
          local is_keyword <const> = IS_CONSTANT[word] or IS_SEPARATOR[word] or IS_NEGATION[word] or IS_EQUALITY[word]
          kind = (is_keyword or expression:find("^%s*%(", after)) and "symbol" or "field"
        end
        tokens[#tokens + 1], at = { [kind] = kind == "symbol" and word or value }, expression:find("%S", after)
        break
      end
    end
  end
  return tokens
end

local function find_comparison(tokens, at)
  local function symbol(offset) return (tokens[at + offset] or {}).symbol end
  local list_offset <const> = symbol(1) == "in" and 3 or symbol(1) == "not" and 4
  if list_offset then
    local last = list_offset
    while symbol(last + 1) == "," do last = last + 2 end
    return "in", table.move(tokens, at + list_offset, at + last, 1, {})
  end
  if IS_SEARCH[symbol(-2)] and symbol(1) == "," then return symbol(-2), { tokens[at + 2] } end
  for _, side in ipairs { 1, -1 } do
    if IS_EQUALITY[symbol(side)] or IS_ORDER[symbol(side)] then return symbol(side), { tokens[at + 2 * side] } end
  end
  return symbol(1) == "is" and "is" or nil, {}
end

-- Returns for each token whether its comparison has a negation, or is in parentheses after `not`.
local function find_negated(tokens)
  local negated <const>, first, depth, negated_depth = {}, 1, 0, math.huge
  for i, token in ipairs(tokens) do
    if IS_SEPARATOR[token.symbol] then first = i + 1 end
    if token.symbol == "(" and i > 1 and IS_NEGATION[tokens[i - 1].symbol] then
      negated_depth = math.min(negated_depth, depth + 1)
    end
    depth = depth + (token.symbol == "(" and 1 or token.symbol == ")" and -1 or 0)
    if depth < negated_depth then negated_depth = math.huge end
    if IS_NEGATION[token.symbol] then negated[first] = true end
    for earlier = first, i do negated[earlier] = negated[first] or depth >= negated_depth or negated[earlier] end
  end
  return negated
end

--- Returns the occurrences of fields in the expressions of a step.
---@param step myco.workflow.step
---@return myco.workflow.field_use[]
function M.uses(step)
  local uses <const>, tests_null <const> = {}, {}
  local tokens <const> = tokenize(table.concat(list_expressions(step), " , "))
  local negated <const> = find_negated(tokens)
  for i, token in ipairs(tokens) do
    if token.field then
      local operator <const>, operands <const> = find_comparison(tokens, i)
      tests_null[token.field] = tests_null[token.field] or operator == "is" or (operands[1] or {}).symbol == "null"
        or (tokens[i - 2] or {}).symbol == "coalesce"
      uses[#uses + 1] = { field = token.field, operator = operator, operands = operands, matches_null = negated[i] }
    end
  end
  for _, use in ipairs(uses) do use.matches_null = use.matches_null and not tests_null[use.field] end
  return uses
end

local function has_letters(operand)
  local value <const> = operand.string or ""
  local is_uuid_or_time <const> = value:find "^%x+%-%x+%-%x+%-%x+%-%x+$" or value:find "^%d+%-%d+%-%d+T[%d:.]+Z?$"
  return operand.field or value:find "[%a\128-\255]" and not is_uuid_or_time or value:find " $"
end

local function is_label(column, value)
  for _, label in ipairs(column.values or {}) do
    if label == value then return true end
  end
  return false
end

-- Returns whether the source reads a string in a way that expressions do not, as it does for 'today' or an interval.
local function has_own_syntax(column, engine, value)
  if column.type == "date" or column.type == "timestamp" then return not value:find "^%d%d%d%d%-%d%d%-%d%d" end
  if engine ~= "postgres" then return false end
  local native <const> = column.type == "text" and column.native or "text"
  return column.type == "json" or column.type == "array" or column.type == "bytes" and value:find "^\\"
    or not (native == "text" or native == "name" or native:find "char")
end

local function find_difference(use, operand, engine, column)
  local is_text <const> = column.type == "text" or column.type == "enum"
  if is_text and operand.number then return NUMBER end
  if operand.string and not IS_SEARCH[use.operator] and has_own_syntax(column, engine, operand.string) then
    return SPELLING
  end
  if not is_text then return nil end
  if IS_ORDER[use.operator] and engine == "postgres" and (column.values or has_letters(operand)) then return ORDER end
  local ignores_case <const> = column.ignores_case or engine == "mysql"
  local is_exact_label <const> = IS_EQUALITY[use.operator] and is_label(column, operand.string)
  return ignores_case and has_letters(operand) and not is_exact_label and IGNORES_CASE or nil
end

--- Returns the warning about a comparison of a column, or nil if the source's SQL agrees with it.
---@param use myco.workflow.field_use
---@param engine "postgres"|"mysql"|"sqlite"
---@param column myco.table_schema.column? Without a description, a column that is compared with text counts as text.
---@return string?
function M.of(use, engine, column)
  for _, operand in ipairs(use.operands) do
    local message <const> = (column or operand.string and engine == "mysql")
      and find_difference(use, operand, engine, column or { type = "text" })
    if message then return message:format(use.field, use.field, use.field) end
  end
end

return M
