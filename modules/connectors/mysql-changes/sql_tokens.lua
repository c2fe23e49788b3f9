-- Splits SQL into tokens, and provides a cursor over them.

local M <const> = {}

---@class connectors.binlog.token
---@field word string? An unquoted word in lower case, or a punctuation character.
---@field name string? The token as an identifier.
---@field text string? A quoted token as it was written.

---@class connectors.binlog.tokens
---@field index integer The index of the current token.
---@field folds_case boolean? The server converts table names to lower case.
---@field [integer] connectors.binlog.token
local Tokens <const> = {}
Tokens.__index = Tokens

local function find_closing_quote(sql, start, quote, has_escapes)
  local stop_pattern <const> = has_escapes and ("[\\%s]"):format(quote) or quote
  local pos = sql:find(stop_pattern, start + 1)
  while pos and (sql:sub(pos, pos) == "\\" or sql:sub(pos + 1, pos + 1) == quote) do
    pos = sql:find(stop_pattern, pos + 2)
  end
  return pos or #sql + 1
end

-- Returns the index after a comment. The content of /*!50100 … */ is SQL that the server ran, so only its delimiters
-- are skipped. (If the server did not run the content, it removed the !, which leaves an ordinary comment.)
local function skip_comment(sql, pos)
  local next_index <const> = sql:match("^/%*M?!%d*()", pos) or sql:match("^%*/()", pos) or sql:match("^/%*.-%*/()", pos)
  return next_index or sql:match("^#[^\n]*()", pos) or sql:match("^%-%-%f[%s\0][^\n]*()", pos)
end

--- Returns the words of a string as a set.
---@param words string
---@return table<string, any>
function M.word_set(words)
  local set <const> = {}
  for word in words:gmatch "%S+" do set[word] = true end
  return set
end

---@param sql string
---@param mode connectors.binlog.settings
---@return connectors.binlog.tokens
function M.tokenize(sql, mode)
  local tokens <const> = setmetatable({ index = 1, folds_case = mode.folds_case }, Tokens)
  local pos = sql:find "%S"
  while pos do
    local char <const>, word <const> = sql:sub(pos, pos), sql:match("^[%w_$\128-\255]+", pos)
    local next_index = not word and skip_comment(sql, pos) or nil ---@type integer?
    if word then
      tokens[#tokens + 1], next_index = { word = word:lower(), name = word }, pos + #word
    elseif char == "`" or char == '"' or char == "'" then
      local is_name <const> = char == "`" or char == '"' and mode.ansi_quotes
      local closing_pos <const> = find_closing_quote(sql, pos, char, not is_name and not mode.no_backslash_escapes)
      tokens[#tokens + 1] = {
        name = is_name and sql:sub(pos + 1, closing_pos - 1):gsub(char .. char, char) or nil,
        text = sql:sub(pos, closing_pos),
      }
      next_index = closing_pos + 1
    elseif not next_index then
      tokens[#tokens + 1], next_index = { word = char }, pos + 1
    end
    pos = sql:find("%S", next_index)
  end
  return tokens
end

--- Returns the current word, without moving past it.
---@return string?
function Tokens:peek() return self[self.index] and self[self.index].word end

--- Moves past these words, if all of them follow.
---@param ... string
---@return boolean
function Tokens:accept(...)
  for i, word in ipairs { ... } do
    local token <const> = self[self.index + i - 1]
    if not token or token.word ~= word then return false end
  end
  self.index = self.index + select("#", ...)
  return true
end

--- Moves past the next occurrence of these words. Returns false, without moving, if there is none.
---@param ... string
---@return boolean
function Tokens:skip_past(...)
  local start_index <const> = self.index
  for pos = start_index, #self do
    self.index = pos
    if self:accept(...) then return true end
  end
  self.index = start_index
  return false
end

--- Returns whether these words follow anywhere, without moving.
---@param ... string
---@return boolean
function Tokens:contains(...)
  local start_index <const> = self.index
  local is_found <const> = self:skip_past(...)
  self.index = start_index
  return is_found
end

--- Moves past the current token, and returns it as an identifier.
---@return string
function Tokens:read_name()
  self.index = self.index + 1
  return self[self.index - 1] and self[self.index - 1].name or ""
end

--- Reads a table name of the form `table` or `database.table`.
---@param database string The database to use if the name has none.
---@return { database: string, table: string }
function Tokens:read_table_name(database)
  local name = self:read_name()
  if self:accept "." then database, name = name, self:read_name() end
  if self.folds_case then database, name = database:lower(), name:lower() end
  return { database = database, table = name }
end

--- Splits the remaining tokens at the commas outside parentheses. An unmatched `)` ends the list.
---@return connectors.binlog.tokens[]
function Tokens:split_clauses()
  local function new_clause() return setmetatable({ index = 1, folds_case = self.folds_case }, Tokens) end
  local clauses <const>, depth = { new_clause() }, 0
  while self[self.index] and depth >= 0 do
    local token <const> = self[self.index]
    depth, self.index = depth + (token.word == "(" and 1 or token.word == ")" and -1 or 0), self.index + 1
    if depth == 0 and token.word == "," then
      clauses[#clauses + 1] = new_clause()
    elseif depth >= 0 then
      table.insert(clauses[#clauses], token)
    end
  end
  return clauses
end

return M
