-- Reads SQL as PostgreSQL and MySQL print it from their catalogs, into a tree of tokens.

local M <const> = {}

---@class myco.sql_syntax.token A group is also the list of the tokens between its parentheses or brackets.
---@field kind "word"|"name"|"string"|"number"|"symbol"|"comment"|"group"|"list"
---@field text string? A word in lower case, or the content of a quoted name or string.
---@field sql string The token in standard SQL, in which a backslash is an ordinary character. For a group, its opening.
---@field space string The white space before the token.
---@field [integer] myco.sql_syntax.token

local CHAR_BY_ESCAPE <const> = { ["0"] = "\0", b = "\b", n = "\n", r = "\r", t = "\t", Z = "\26" }
local CLOSING_BY_KIND <const> = { group = ")", list = "]" }
local TOKEN_PATTERNS <const> = {
  { "comment", "^/%*.-%*/" }, { "word", "^0x%x+" }, { "number", "^%d+%.?%d*[eE][+-]?%d+" }, { "number", "^%d+%.?%d*" },
  { "word", "^[%a_\128-\255][%w_$\128-\255]*" }, { "group", "^%(" }, { "list", "^%[" }, { "symbol", "^::" },
  { "symbol", "^%->>?" }, { "symbol", "^[<>=!~|&@#?]+" }, { "symbol", "^." },
}
local TYPE_WORDS <const> = { varying = true, precision = true, with = true, without = true, time = true, zone = true }

---@param text string
---@return string
function M.quote_text(text) return "'" .. text:gsub("'", "''") .. "'" end

local function read_quoted(sql, start, has_escapes)
  local quote <const>, parts <const>, pos = sql:sub(start, start), {}, start + 1
  while true do
    local stop <const> = sql:find(has_escapes and quote == "'" and "['\\]" or quote, pos) or #sql + 1
    local char <const>, following <const> = sql:sub(stop, stop), sql:sub(stop + 1, stop + 1)
    parts[#parts + 1] = sql:sub(pos, stop - 1)
    if char ~= "\\" and following ~= quote then
      local text <const> = table.concat(parts)
      if quote == "'" then return { kind = "string", text = text, sql = M.quote_text(text) }, stop + 1 end
      return { kind = "name", text = text, sql = sql:sub(start, stop) }, stop + 1
    end
    parts[#parts + 1], pos = CHAR_BY_ESCAPE[following] or following, stop + 2
  end
end

local function read_token(sql, pos, has_escapes)
  if sql:find("^['\"`]", pos) then return read_quoted(sql, pos, has_escapes) end
  for _, rule in ipairs(TOKEN_PATTERNS) do
    local text <const> = sql:match(rule[2], pos)
    if text then return { kind = rule[1], text = text:lower(), sql = text }, pos + #text end
  end
end

---@param sql string
---@param has_escapes boolean? Strings contain backslash escapes, as in the output of SHOW CREATE TABLE.
---@return myco.sql_syntax.token[]
function M.parse(sql, has_escapes)
  local stack <const>, pos = { {} }, 1
  while sql:find("%S", pos) do
    local space <const> = sql:match("^%s*", pos)
    local token
    token, pos = read_token(sql, pos + #space, has_escapes)
    token.space = space
    if stack[2] and token.sql == CLOSING_BY_KIND[stack[#stack].kind] then
      table.remove(stack)
    else
      table.insert(stack[#stack], token)
      stack[#stack + 1] = CLOSING_BY_KIND[token.kind] and token or nil
    end
  end
  return stack[1]
end

--- Returns the SQL of a range of tokens.
---@param tokens myco.sql_syntax.token[]
---@param first integer?
---@param last integer?
---@return string
function M.format(tokens, first, last)
  local parts <const> = {}
  for i = first or 1, last or #tokens do
    local token <const> = tokens[i]
    parts[#parts + 1] = (parts[1] and token.space or "") .. token.sql
      .. (CLOSING_BY_KIND[token.kind] and M.format(token) .. CLOSING_BY_KIND[token.kind] or "")
  end
  return table.concat(parts)
end

--- Splits tokens at their commas.
---@param tokens myco.sql_syntax.token[]
---@return myco.sql_syntax.token[][]
function M.split(tokens)
  local items <const> = { tokens[1] and {} }
  for _, token in ipairs(tokens) do
    if token.sql == "," then items[#items + 1] = {} else table.insert(items[#items], token) end
  end
  return items
end

--- Returns the index after the first occurrence of these words outside parentheses, or nil.
---@param tokens myco.sql_syntax.token[]
---@param ... string
---@return integer?
function M.find(tokens, ...)
  local words <const> = { ... }
  for start = 0, #tokens - #words do
    local count = 0
    for i, word in ipairs(words) do
      if tokens[start + i].kind == "word" and tokens[start + i].text == word then count = count + 1 end
    end
    if count == #words then return start + count + 1 end
  end
end

--- Returns the index after the type of a PostgreSQL cast, such as `::character varying(5)[]`, whose `::` is at `index`.
---@param tokens myco.sql_syntax.token[]
---@param index integer
---@return integer
function M.skip_cast(tokens, index)
  index = index + 2
  while tokens[index] do
    local token <const> = tokens[index]
    local is_suffix <const> = CLOSING_BY_KIND[token.kind] and token.space == ""
    if not (is_suffix or token.sql == "." or token.kind == "word" and TYPE_WORDS[token.text]) then break end
    index = index + (token.sql == "." and 2 or 1)
  end
  return index
end

local function append_fingerprint(tokens, parts)
  local index = 1
  while tokens[index] do
    local token <const>, following <const> = tokens[index], tokens[index + 1]
    local is_charset <const> = token.sql:find "^_%w+$" and following and following.kind == "string"
    if CLOSING_BY_KIND[token.kind] then
      append_fingerprint(token, parts)
    elseif token.sql == "%" then
      parts[#parts + 1] = "mod" -- MariaDB prints the operator like this.
    elseif token.sql ~= "::" and not is_charset then
      parts[#parts + 1] = token.kind == "string" and token.sql or token.text
    end
    index = token.sql == "::" and M.skip_cast(tokens, index) or index + 1
  end
  return parts
end

--- Returns a string that is equal for two spellings of a definition. It ignores parentheses, casts and character set
--- prefixes, which a server changes when it reads its own output again.
---@param sql string?
---@return string
function M.fingerprint(sql) return table.concat(append_fingerprint(M.parse(sql or ""), {}), " ") end

return M
