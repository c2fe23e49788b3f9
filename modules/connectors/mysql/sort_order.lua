-- Checks that the server has sorted a page by its key as it compares that key, so that the next page neither skips nor
-- repeats rows. Without an index, it sorts only by the first max_sort_length bytes of each value's sort key.
-- Raising that setting slows down every sort, so it is raised only for a key that needs it.

local M <const> = {}

local LENGTH_DEFAULT <const>, LENGTH_MAX <const> = 1024, 32768 -- The maximum covers the longest index key.
local SORT_BYTES_PER_BYTE <const>, CHARACTER_BYTES_MAX <const> = 8, 4 -- A collation has several weights per character.
local LENGTH_SQL <const> =
  "set max_sort_length = %d, sort_buffer_size = greatest(cast(@@sort_buffer_size as signed), 256 * %d)"

-- MariaDB pads each level of a collation (letters, accents, case) to the column's width, so the later levels can be cut
-- off even for a short value. This sorts three values of the column's type, and checks the first one.
local LEVELS_SQL <const> = [[select v <= concat($value, 'a') and v <= concat($value, 'A')
  from (select $term as v, 0 as n from $from where false union all select concat($value, 'Á'), 1
    union all select concat($value, 'A'), 2 union all select concat($value, 'a'), 3) probe order by v, n limit 1]]
local HAS_LEVELS_SQL <const> = "select collation(max($term)) rlike 'uca1400.*_(as_ci|cs)$|_w2$' from $from where false"

local SAME_LETTERS_SQL <const> =
  "weight_string(rtrim($term) level 1) = weight_string(rtrim(if(false, $term, $value)) level 1)"
local SAME_PREFIX_SQL <const> = "left($term, $length) = left($value, $length)"
local TIE_SQL <const> = "select 1 from $from where %s and $term <> $value limit 1"
local TIE_ERROR <const> = "cannot read the rows in key order: several values of $term %s, and the server does not sort "
  .. "by the rest (max_sort_length). Use a shorter key column, or add an index that has its order"

local function expand(template, key) return (template:gsub("%$(%a+)", key)) end

--- Reads max_sort_length, and returns whether it has changed. A server or a proxy may reject or ignore the setting.
---@param session connectors.mysql.session
---@return boolean
function M.refresh_length(session)
  local old_length <const>, rows <const> = session.sort_length, session:execute "select @@max_sort_length"
  session.sort_length = rows and rows[1] and tonumber(rows[1][1]) or LENGTH_DEFAULT
  return session.sort_length ~= old_length
end

local function raise_length(session, length)
  return session:execute(LENGTH_SQL:format(length, length)) and M.refresh_length(session)
end

-- Returns whether the server's sort ignores accents or case, which the key's collation distinguishes.
local function ignores_levels(session, key)
  if not session.is_mariadb or not key.value:find "^_utf8mb4" then return false end
  local rows, err = session:execute(expand(HAS_LEVELS_SQL, key))
  if not rows or rows[1][1] ~= "1" then return rows and false, err end
  rows, err = session:execute(expand(LEVELS_SQL, key))
  return rows and rows[1][1] == "0", err
end

local function uses_index_order(session, sql)
  local plan <const> = session:execute("explain format = traditional " .. sql) -- The column Extra is the 12th or 10th.
  return plan and plan[1] and not (plan[1][12] or plan[1][10] or ""):find "filesort"
end

-- Fails if another value meets `condition`, under which the sort cannot tell it from the key's value.
local function check_no_tie(session, key, condition, description)
  local rows <const>, err = session:execute(expand(TIE_SQL:format(condition), key))
  if rows and rows[1] then err = { code = 0, state = "22000", message = expand(TIE_ERROR:format(description), key) } end
  return rows and not rows[1] or nil, err
end

--- Returns whether the page of `sql`, which ends at the value `literal` of `term`, is sorted as `term > literal`
--- compares. If it returns false, it has raised max_sort_length, and the page must be read again.
---@param session connectors.mysql.session
---@param sql string
---@param from string
---@param term string
---@param literal string
---@return boolean?
---@return table? error
function M.check(session, sql, from, term, literal)
  local key <const> = { from = from, term = term, value = literal, length = session.sort_length // CHARACTER_BYTES_MAX }
  local bytes <const> = #(literal:match "x'(%x*)'$" or "") // 2
  local is_cut <const>, err = ignores_levels(session, key)
  if is_cut == nil then return nil, err end
  local needed <const> = is_cut and LENGTH_MAX or math.min(LENGTH_MAX, SORT_BYTES_PER_BYTE * bytes)
  if session.sort_length < needed and raise_length(session, math.min(LENGTH_MAX, 2 * needed)) then return false end
  if not is_cut and bytes < key.length or uses_index_order(session, sql) then return true end
  if is_cut then return check_no_tie(session, key, SAME_LETTERS_SQL, "differ only in case or accents") end
  return check_no_tie(session, key, SAME_PREFIX_SQL, "begin with the same $length characters")
end

return M
