-- Rows in the order of a key, page by page: each has about so many bytes, however many rows there are.

local M <const> = {}

-- What the rows before each take, as the server keeps them. So a page does not grow large where rows do.
local SIZED <const> = [[select %s from (
    select %s, sum(%s) over (order by %s rows between unbounded preceding and 1 preceding) as mycorrizal_before
    from %s %s order by %s limit %d
  ) piece where coalesce(mycorrizal_before, 0) < %d%s order by %s]]

-- A fixed number of rows, without those that are larger than expected. The server needs about half as long for this.
local COUNTED <const> = "select %s from (select %s from %s %s order by %s limit %d) piece where %s <= %d%s order by %s"
local ROW_SIZE_FACTOR <const> = 4

-- Values of these types need not be measured.
local FIXED_SIZES <const> = {
  boolean = 1, smallint = 2, integer = 4, real = 4, date = 4, bigint = 8, ["double precision"] = 8, uuid = 16,
  ["timestamp with time zone"] = 8, ["timestamp without time zone"] = 8,
}

---@class connectors.postgres.pages what the rows are, as SQL
---@field columns { name: string, type: string? }[]
---@field from string a table, or what stands in its place
---@field order string the columns of the key

--- (a, b) > ('1', 'x')
---@param session connectors.postgres.session
---@param names string
---@param sign string
---@param key string[]
---@return string
function M.compare(session, names, sign, key)
  local values = {}
  for i, value in ipairs(key) do values[i] = session:text(value) end
  return ("(%s) %s (%s)"):format(names, sign, table.concat(values, ", "))
end

--- The key in its own order: of a row there are its values in that of their columns.
---@param columns { name: string, key: any }[]
---@param names string[]
---@param values string[]
---@return string[]
function M.order_key(columns, names, values)
  local by_name, key, count = {}, {}, 0
  for _, column in ipairs(columns) do
    if column.key then
      count = count + 1
      by_name[column.name] = values[count]
    end
  end
  for i, name in ipairs(names) do key[i] = by_name[name] end
  return key
end

local function clause(conditions) return conditions[1] and "where " .. table.concat(conditions, " and ") or "" end

-- This condition is applied after LIMIT. Given both ends of a range in a table without statistics, the planner would
-- expect few rows, and sort the whole range for each page.
local function up_to(session, pages, highest)
  return highest and " and " .. M.compare(session, pages.order, "<=", highest) or ""
end

-- Returns the select list, and an expression for the size of a row.
local function list_columns(session, pages)
  local names, sizes, fixed = {}, {}, 0
  for i, column in ipairs(pages.columns) do
    names[i] = session:name(column.name)
    if FIXED_SIZES[column.type] then
      fixed = fixed + FIXED_SIZES[column.type]
    else
      sizes[#sizes + 1] = ("coalesce(pg_column_size(%s), 0)"):format(names[i])
    end
  end
  sizes[#sizes + 1] = tostring(fixed)
  return table.concat(names, ", "), table.concat(sizes, " + ")
end

--- The next rows: at most `most`, and about so many bytes.
---@param session connectors.postgres.session
---@param pages connectors.postgres.pages
---@param conditions string[]
---@param most integer
---@param size integer
---@param highest string[]? Rows with a higher key are omitted.
---@return string
function M.next(session, pages, conditions, most, size, highest)
  local order <const>, all <const>, row_size = pages.order, list_columns(session, pages)
  return SIZED:format(all, all, row_size, order, pages.from, clause(conditions), order, most, size,
    up_to(session, pages, highest), order)
end

--- Like next(), but cheaper, for a page that is expected to have `count` rows. A result with fewer rows may lack rows
--- in the middle: discard it, and use next() instead.
---@param session connectors.postgres.session
---@param pages connectors.postgres.pages
---@param conditions string[]
---@param count integer
---@param size integer
---@param highest string[]?
---@return string
function M.counted(session, pages, conditions, count, size, highest)
  local order <const>, all <const>, row_size = pages.order, list_columns(session, pages)
  return COUNTED:format(all, all, pages.from, clause(conditions), order, count, row_size,
    ROW_SIZE_FACTOR * size // count, up_to(session, pages, highest), order)
end

--- All rows that fit.
---@param session connectors.postgres.session
---@param pages connectors.postgres.pages
---@param conditions string[]
---@return string
function M.all(session, pages, conditions)
  local names = {}
  for i, column in ipairs(pages.columns) do names[i] = session:name(column.name) end
  return ("select %s from %s %s order by %s"):format(
    table.concat(names, ", "), pages.from, clause(conditions), pages.order)
end

return M
