-- Formats the usage line and the help text of a command.

local manifests <const> = require "mycorrizal.modules.manifests"
local sorted_keys <const> = require "mycorrizal.util.sorted_keys"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local NAME_COLUMN_WIDTH_MAX <const> = 26

-- Default help texts for common arguments. The key is the argument's field `names` (a kind of object), or its name.
local SEPTUM_DESCRIPTION <const> = "Name of the septum (key-value bucket)."
local COMMON_ARGUMENTS <const> = {
  elections = "Name of the election.",
  key = "Key within the septum (key-value bucket).",
  keys = "More keys of the same septum, which are handled like the first key.",
  kind = "Kind of policy, such as placement or persistence.",
  locks = "Name of the lock.",
  member = "Name or ID of the member.",
  node = "Name of the node.",
  prefix = "Include only the keys that begin with this prefix.",
  queue = "Name of the job queue.",
  roles = "Name of the role.",
  schedules = "Name of the cron schedule.",
  septa = SEPTUM_DESCRIPTION,
  septum = SEPTUM_DESCRIPTION,
  stream = "Name of the stream.",
  subject = "Subject of the messages, such as orders.7.created.",
  users = "Name of the user.",
}

--- Formats rows as two aligned columns. A left cell that is too wide gets its own line.
---@param rows { [1]: string, [2]: string }[]
---@return string[]
function M.format_columns(rows)
  local column_width, lines = 0, {}
  for _, row in ipairs(rows) do
    local width = utf8.len(row[1]) + 4
    if width <= NAME_COLUMN_WIDTH_MAX then column_width = math.max(column_width, width) end
  end
  if column_width == 0 then column_width = NAME_COLUMN_WIDTH_MAX end
  for _, row in ipairs(rows) do
    local left_cell = "  " .. row[1]
    local fits_column = utf8.len(left_cell) + 2 <= column_width
    left_cell = fits_column and text.pad(left_cell, column_width) or left_cell .. "\n" .. (" "):rep(column_width)
    lines[#lines + 1] = left_cell .. text.wrap(row[2], column_width)
  end
  return lines
end

--- Returns the usage line, such as "get SEPTUM KEY [OPTION…]".
---@param definition myco.command
---@return string
function M.usage(definition)
  local usage_words = { definition.name }
  for _, argument in ipairs(definition.args) do
    local template = argument.optional and "[%s]" or "%s"
    if argument.rest then template = template:gsub("%%s", argument.rest == "--" and "-- %%s …" or "%%s …") end
    usage_words[#usage_words + 1] = template:format(argument[1]:upper())
  end
  if next(definition.flags or {}) then usage_words[#usage_words + 1] = "[OPTION…]" end
  return table.concat(usage_words, " ")
end

--- Returns the name and the description of each argument of a command.
---@param definition myco.command
---@return { [1]: string, [2]: string }[]
function M.argument_rows(definition)
  local rows = {}
  for i, argument in ipairs(definition.args) do
    local doc <const> = argument[2] or COMMON_ARGUMENTS[argument.names or argument[1]]
      or (manifests.find("names", argument.names) or {}).doc
    rows[i] = { argument[1]:upper(), doc }
  end
  return rows
end

--- Returns the complete help text of a command.
---@param definition myco.command
---@return string
function M.format_command_help(definition)
  local lines = { "usage: pulse " .. text.wrap(M.usage(definition), 13), "", text.wrap(definition.summary, 0) }
  if definition.doc then lines[#lines + 1] = text.wrap(definition.doc, 0) end
  local rows = M.argument_rows(definition)
  for _, name in ipairs(sorted_keys(definition.flags)) do
    local flag = definition.flags[name]
    rows[#rows + 1] = { "--" .. name .. (flag[1] and " " .. flag[1] or ""), flag[2] }
  end
  if rows[1] then lines[#lines + 1] = "" end
  table.move(M.format_columns(rows), 1, #rows, #lines + 1, lines)
  local exit_1_help = definition.missing and ("1 %s, "):format(definition.missing) or ""
  local exit_status_help = "exit status: 0 success, %s2 failure or usage error, 3 no node reachable"
  lines[#lines + 1] = "\n" .. text.wrap(exit_status_help:format(exit_1_help), 0)
  return table.concat(lines, "\n")
end

return M
