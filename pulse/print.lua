-- Results as people, and programs, like to read them.

local json <const> = require "mycorrizal.json"
local show <const> = require "mycorrizal.util.pretty_print"
local sorted_keys <const> = require "mycorrizal.util.sorted_keys"
local text <const> = require "mycorrizal.text"
local tty <const> = require "mycorrizal.io.tty"

local M <const> = {}

local INDENT <const> = "  "
local SENTENCE_MIN <const> = 24 -- columns that the last cell needs, to be broken into lines there

--- What others wrote, as it goes to stdout: a terminal gets no control characters, all else every byte.
---@param data string
---@return string
function M.shown(data)
  return tty.is_terminal(1) and text.printable(data) or data
end

local function cell(value)
  if value == nil then return "-" end
  if type(value) ~= "table" then return text.printable(tostring(value), true) end
  if not json.is_array(value) then return show.value(value) end
  local parts = {}
  for i, item in ipairs(value) do parts[i] = cell(item) end
  return #parts > 0 and table.concat(parts, ",") or "-"
end

local function length(word) return utf8.len(word) or #word end

-- The widths of columns, and before which of them a line breaks so that a terminal shows them whole.
local function lay_out(lines, width)
  local widths, breaks, used = {}, {}, 0
  for _, line in ipairs(lines) do
    for i, word in ipairs(line) do widths[i] = math.max(widths[i] or 0, length(word)) end
  end
  for i, size in ipairs(widths) do
    local is_text = i == #widths and used + SENTENCE_MIN <= width
    if i > 1 and used + size > width and not is_text then
      breaks[i], used = true, #INDENT
    end
    used = used + size + 2
  end
  return widths, breaks
end

local function join(line, widths, breaks, width)
  local out, column = {}, 0
  for i, word in ipairs(line) do
    if breaks[i] then
      out[#out] = out[#out]:gsub(" +$", "")
      out[#out + 1], column = "\n" .. INDENT, #INDENT
    end
    if i == #line then word = width < math.huge and text.wrap(word, column, width) or word end
    out[#out + 1] = i < #line and text.pad(word, widths[i] + 2) or word
    column = column + widths[i] + 2
  end
  return table.concat(out)
end

--- Rows as aligned columns, under their names in capitals.
---@param rows table[]
---@param columns string[]
---@param width integer? of the terminal that is to show them whole
---@param headings table<string, string>? for the columns whose heading is not their name
---@return string
function M.columns(rows, columns, width, headings)
  local lines = { {} }
  for i, name in ipairs(columns) do lines[1][i] = (headings and headings[name] or name):upper() end
  for at, row in ipairs(rows) do
    local line = {}
    for i, name in ipairs(columns) do line[i] = cell(row[name]) end
    lines[at + 1] = line
  end
  local widths, breaks = lay_out(lines, width or math.huge)
  local out = {}
  for at, line in ipairs(lines) do out[at] = join(line, widths, breaks, width or math.huge) end
  return table.concat(out, "\n") .. "\n"
end

--- A line for each field, in order.
---@param fields table
---@return string
function M.fields(fields)
  local names, width, lines = sorted_keys(fields), 0, {}
  for _, name in ipairs(names) do width = math.max(width, #name) end
  for i, name in ipairs(names) do lines[i] = text.pad(name, width + 2) .. cell(fields[name]) end
  return table.concat(lines, "\n") .. "\n"
end

--- The text of a command's result, as JSON or for people.
---@param result table
---@param as_json boolean?
---@param width integer? of the terminal that is to show it whole
---@return string
function M.result(result, as_json, width)
  if result.items then return "" end
  if as_json then return json.encode_exact(result.value) .. "\n" end
  if result.bytes then return result.bytes end
  if result.text then return result.text end
  if result.columns then
    local head = result.head and text.printable(result.head) .. "\n" or ""
    if width then head = text.wrap(head, 0, width) end
    return head .. M.columns(result.rows or result.value, result.columns, width, result.headings)
  end
  if result.fields then return M.fields(result.value) end
  return json.encode_exact(result.value) .. "\n"
end

-- On a terminal, a line break or tab in a key would look like the start of another row or column.
local function shown_key(key) return tty.is_terminal(1) and text.printable(key, true) or key end

--- The text of one item of a stream of items.
---@param item table
---@param as_json boolean?
---@return string
function M.item(item, as_json)
  local line = item.line -- what people read instead
  item.line = nil
  if as_json then return json.encode_exact(item) .. "\n" end
  if line and item.key and line:sub(1, #item.key) == item.key then
    line = shown_key(item.key) .. line:sub(#item.key + 1)
  end
  if line then return line .. "\n" end
  local content = item.value
  if content == nil then content = item.data end
  local data = type(content) == "string" and content or content ~= nil and json.encode_exact(content) or ""
  if item.kind and item.key then return ("%s\t%s\t%s\n"):format(item.kind, shown_key(item.key), data) end
  return item.key and ("%s\t%s\n"):format(shown_key(item.key), data) or data .. "\n"
end

return M
