-- Finds the header among a sheet's first rows, using the same detection as for CSV files, and names the columns.

local record <const> = require "mycorrizal.record" --[[@as any]] -- find_header() is not part of the public API.

local M <const> = {}

local COLUMNS_MAX <const> = 256 -- Header detection examines this many columns.
local TEXT_EDGE_BYTES <const> = 32 -- Header detection examines this many bytes at each end of a long string.
local COVER_ROWS_MAX <const> = 10

---@class myco.io.xlsx_row
---@field number integer The row's number in the sheet.
---@field values table<integer, string> By column.
---@field kinds table<integer, "text"|"date"|"timestamp"|"time"|"literal"> A literal is a JSON number or boolean.
---@field last integer The last column that has a cell, even an empty one.
---@field size integer Bytes of all values.

-- Returns a CSV field of the same type as the cell, for header detection. Text gets the prefix x, so 007 stays text.
local function to_csv_field(value, kind)
  if kind == "date" or kind == "timestamp" or kind == "time" then return "2000-01-01" end
  if kind == "literal" then return value:find "^%d%d?%d?%d?$" and value or "0.5" end
  local text_start <const> = value and value:find "%S"
  if not text_start then return "" end
  local text = value:match(".*%S", text_start)
  if #text > 2 * TEXT_EDGE_BYTES then text = text:sub(1, TEXT_EDGE_BYTES) .. " " .. text:sub(-TEXT_EDGE_BYTES) end
  return (text:find "^#" and "" or "x") .. text:gsub('[%c,"]', "_")
end

-- Returns the rows as CSV without their leading empty columns, and a map from CSV line numbers to indexes in `rows`.
local function to_csv(rows)
  local first_column, last_column = math.maxinteger, 0
  for _, row in ipairs(rows) do
    for column in pairs(row.values) do
      first_column, last_column = math.min(first_column, column), math.max(last_column, column)
    end
  end
  local lines <const>, row_index_by_line <const> = {}, {}
  for index, row in ipairs(rows) do
    if index > 1 and row.number > rows[index - 1].number + 1 then lines[#lines + 1] = "" end
    local fields <const> = {}
    for column = first_column, math.min(last_column, first_column + COLUMNS_MAX - 1) do
      fields[#fields + 1] = to_csv_field(row.values[column], row.kinds[column])
    end
    lines[#lines + 1] = table.concat(fields, ",")
    row_index_by_line[#lines] = index
  end
  return table.concat(lines, "\n") .. "\n", row_index_by_line
end

--- Returns the index of the header in a list of rows, or nil if the table has none.
---@param rows myco.io.xlsx_row[]
---@param must_have_header boolean? The user has specified that there is a header.
---@return integer? index
---@return boolean has_data_above The rows above the header may be another table.
function M.find_header_row(rows, must_have_header)
  local text <const>, row_index_by_line <const> = to_csv(rows)
  local header_line <const>, has_data_above <const> = record.find_header(text, must_have_header)
  return row_index_by_line[header_line], has_data_above
end

--- Returns whether all rows of a sheet look like a cover: a title of several words, and a few lines or labelled values.
---@param rows myco.io.xlsx_row[]
---@return boolean
function M.is_cover(rows)
  if #rows > COVER_ROWS_MAX then return false end
  for i, row in ipairs(rows) do
    local count, first_column = 0, math.maxinteger
    for column in pairs(row.values) do count, first_column = count + 1, math.min(first_column, column) end
    local text <const> = row.values[first_column]
    if count > (text:find ":%s*$" and 2 or 1) or i == 1 and count == 1 and not text:find "%S %S" then return false end
  end
  return true
end

--- Returns distinct column names. A column without a name is called column_N.
---@param given_names table<integer, string>
---@param width integer
---@return string[]
function M.names(given_names, width)
  local names <const>, name_counts <const> = {}, {}
  for column = 1, width do
    local text <const> = given_names[column] or ""
    local text_start <const> = text:find "%S"
    local base_name <const> = text_start and text:match(".*%S", text_start) or ("column_%d"):format(column)
    local name = base_name
    while name_counts[name] do
      name_counts[base_name] = name_counts[base_name] + 1
      name = ("%s_%d"):format(base_name, name_counts[base_name])
    end
    names[column], name_counts[name] = name, 1
  end
  return names
end

return M
