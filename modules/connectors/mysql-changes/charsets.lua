-- Converts character sets. The binary log has strings in each column's own character set. The conversion tables come
-- from the server, so that the results equal those of a query.

local failure <const> = require "connectors.mysql-changes.failure"
local mysql_session <const> = require "connectors.mysql.session"

local M <const> = {}

local UNICODE_ENCODINGS <const> = {
  utf8 = "utf8", utf8mb3 = "utf8", utf8mb4 = "utf8", binary = "utf8", ucs2 = "utf16", utf16 = "utf16",
  utf16le = "utf16le", utf32 = "utf32",
}
-- Character sets that the source cannot convert, because their characters can exceed two bytes.
local UNSUPPORTED_CHARSETS <const> = { ujis = true, eucjpms = true, gb18030 = true }
local LEAD_BYTE <const>, UNMAPPED <const> = 0xffff, 0xfffe
local QUESTION_MARK <const> = 0x3f -- The server converts bytes without a character to this.
local ER_UNKNOWN_COLUMN <const> = 1054

-- Queries that find a collation's character set. The second one misses some collations from MariaDB 10.10 on.
local CHARSET_NAME_QUERIES <const> = {
  "select character_set_name from information_schema.collation_character_set_applicability where id = %d",
  "select character_set_name from information_schema.collations where id = %d",
}
local CHARSET_WIDTH_SQL <const> = "select maxlen from information_schema.character_sets where character_set_name = '%s'"
local CHARACTER_MAP_SQL <const> = [[
with recursive bytes(n) as (select 0 union all select n + 1 from bytes where n < 255)
  select code, hex(convert(convert(char(code) using %s) using utf16)) from (select n as code from bytes union all
    select a.n * 256 + b.n from bytes a, bytes b where a.n >= 128
      and (select maxlen from information_schema.character_sets where character_set_name = '%s') = 2) codes]]

---@class connectors.binlog.charset
---@field name string
---@field width integer The maximum size of a character, in bytes.
---@field encoding string? nil if the source cannot convert it.
---@field characters string? The table that maps its bytes to UTF-16. See `struct binlog_column` in mysql/binlog.h.

local function read_character_map(session, name)
  local code_points <const> = {}
  failure.query(session, "set @previous_mode = @@sql_mode, sql_mode = ''") -- Allow invalid byte sequences.
  local rows <const>, err <const> = session:execute(CHARACTER_MAP_SQL:format(name, name))
  failure.query(session, "set sql_mode = @previous_mode")
  for _, row in ipairs(failure.check_sql_result(rows, err)) do
    local code <const>, code_point <const> = tonumber(row[1]), row[2] and #row[2] == 4 and tonumber(row[2], 16) or nil
    if code_point ~= QUESTION_MARK or code == QUESTION_MARK then code_points[code] = code_point end
  end
  local double_byte_map <const>, single_byte_map <const> = {}, {}
  for code = 0, #rows > 256 and 0xffff or -1 do
    local code_point <const> = code > 255 and code_points[code]
    if code_point and not code_points[code >> 8] then code_points[code >> 8] = LEAD_BYTE end
    double_byte_map[code + 1] = ("<I2"):pack(code_point or UNMAPPED)
  end
  for code = 0, 255 do single_byte_map[code + 1] = ("<I2"):pack(code_points[code] or UNMAPPED) end
  return table.concat(single_byte_map) .. table.concat(double_byte_map)
end

local function read_charset_name(session, collation)
  local rows, err = session:execute(CHARSET_NAME_QUERIES[1]:format(collation))
  if not rows and err.code == ER_UNKNOWN_COLUMN then
    rows, err = session:execute(CHARSET_NAME_QUERIES[2]:format(collation))
  end
  local row <const> = failure.check_sql_result(rows, err)[1]
  return failure.check(row and row[1]:match "^[%w_]+$", ("the server has no collation %d"):format(collation), "EINVAL")
end

--- Returns whether the source can convert a character set.
---@param name string
---@return boolean
function M.is_supported(name) return not UNSUPPORTED_CHARSETS[name] end

--- Returns the character set of a collation.
---@param handle connectors.binlog.handle
---@param collation integer
---@return connectors.binlog.charset
function M.find_by_collation(handle, collation)
  local charset_cache <const> = handle.charsets
  if charset_cache[collation] then return charset_cache[collation] end
  local name <const> = read_charset_name(handle.control, collation)
  if not charset_cache[name] then
    local character_map <const> = not UNICODE_ENCODINGS[name] and M.is_supported(name)
      and read_character_map(handle.control, name) or nil
    charset_cache[name] = {
      name = name,
      width = math.tointeger(tonumber(failure.query(handle.control, CHARSET_WIDTH_SQL:format(name))[1][1])),
      encoding = character_map and "mapped" or UNICODE_ENCODINGS[name], characters = character_map,
    }
  end
  charset_cache[collation] = charset_cache[name]
  return charset_cache[name]
end

--- Stops the workflow because a value has bytes that are no character.
---@param table_name string
---@param column string
---@param row string Which row has the value.
function M.raise_no_character(table_name, column, row)
  failure.raise(("the column %s of %s has bytes that are not a character of its character set, in %s. Correct the "
    .. "value or give the column a binary type, and then copy the table again with `mycorrizal workflow resync`")
    :format(column, table_name, row), "EINVAL")
end

--- Fails if rows that are being copied have bytes that are no character, which a query returns as question marks.
---@param session connectors.mysql.session
---@param tbl connectors.binlog.table
---@param condition string The SQL condition for the rows of `r`.
function M.check_rows(session, tbl, condition)
  local key <const> = { "''" }
  for i, name in ipairs(tbl.description.key) do key[i] = "r." .. mysql_session.quote_name(name) end
  for name, collation in pairs(tbl.collations) do
    local charset <const>, column <const> = collation:match "^[^_]*", "r." .. mysql_session.quote_name(name)
    if not UNICODE_ENCODINGS[charset] and charset ~= "latin1" then -- Each byte is a character of latin1.
      local rows <const>, err <const> = session:execute(([[select concat_ws(', ', %s) from %s as r where %s and
        char_length(replace(convert(%s using utf8mb4), '?', '')) <> char_length(replace(%s, '?', '')) limit 1]]):format(
        table.concat(key, ", "), tbl.sql, condition, column, column))
      if not rows and not failure.TABLE_CHANGED_ERRORS[err.code] then failure.check_sql_result(rows, err) end
      if rows and rows[1] then
        M.raise_no_character(tbl.name, name, tbl.description.key[1] and ("the row (%s)"):format(rows[1][1]) or "a row")
      end
    end
  end
end

--- Converts a statement from its client's character set to UTF-8.
---@param handle connectors.binlog.handle
---@param text string
---@param collation integer?
---@return string
function M.to_utf8(handle, text, collation)
  if not collation or not text:find "[\128-\255]" then return text end
  local name <const> = M.find_by_collation(handle, collation).name
  if UNICODE_ENCODINGS[name] then return text end
  local hex <const> = text:gsub(".", function(char) return ("%02x"):format(char:byte()) end)
  return failure.query(handle.control, ("select convert(x'%s' using %s)"):format(hex, name))[1][1] or text
end

return M
