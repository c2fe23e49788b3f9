-- Describes the tables and the positions for `mycorrizal workflow verify`, which runs in another process.

local connection_options <const> = require "connectors.sqlite.connection_options"
local describe <const> = require "connectors.sqlite.describe"
local sqlite_session <const> = require "connectors.sqlite.session"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local triggers <const> = require "connectors.sqlite-changes.triggers"

local M <const> = {}

-- How a column is compared, by its declared type. See verify/table_comparison.lua.
local KINDS <const> = { integer = "number", float = "computed", boolean = "computed" }

-- Returns the position of a table's latest resync, or of its first copy.
local function latest_position(positions, name)
  local latest, highest = positions[name], 0
  for part_name, position in pairs(positions) do
    local table_name <const>, resyncs <const> = part_name:match "^(.*)\t(%d+)$"
    if table_name == name and tonumber(resyncs) > highest then latest, highest = position, tonumber(resyncs) end
  end
  return latest
end

local function describe_table(captured)
  local columns <const>, kinds <const> = {}, {}
  for i, column in ipairs(captured.columns) do
    local described <const> = describe.describe_columns { column.name, [column.name] = column.type }[1]
    columns[i], kinds[i] = column.name, described and KINDS[described.type] or "untyped"
  end
  return { name = captured.name, from = captured.name, columns = columns, kinds = kinds, keys = captured.keys }
end

--- Opens the database for reading. The caller closes the session.
---@param options table
---@param context table
---@return myco.verify.inspection?
---@return string? message
function M.open(options, context)
  local path <const> = connection_options.read(options, context)
  local session <const>, message = sqlite_session.open(path, options.patience, "read")
  if not session then return nil, message end
  local tables <const>, installed <const> = {}, {}
  for _, name in ipairs(options.tables) do
    local captured <const>, is_installed, code = triggers.inspect_table(session, options.slot or context.name, name)
    if captured then
      tables[#tables + 1], installed[name] = describe_table(captured), is_installed and captured or nil
    elseif not table_errors.set_aside(context, name, is_installed --[[@as string]], code --[[@as string]]) then
      session:close()
      return nil, is_installed --[[@as string]]
    end
  end
  return {
    engine = "sqlite", session = session, tables = tables,
    mark = function()
      local numbers <const> = {}
      for name, captured in pairs(installed) do
        local number <const>, err = triggers.latest_number(session, captured)
        if not number then return nil, err end
        numbers[name] = number
      end
      return numbers
    end,
    has_passed = function(positions, numbers)
      for name, number in pairs(numbers) do
        if (latest_position(positions, name) or { number = 0 }).number < number then return false end
      end
      return true
    end,
    is_copying = function(positions, name)
      local position <const> = latest_position(positions, name)
      if not position then return options.copy end
      return position.key ~= nil or position.settling == true
    end,
  }
end

return M
