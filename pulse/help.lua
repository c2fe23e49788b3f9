-- The text of `pulse help`: the overview, and the help for a command group or a single command.

local command <const> = require "mycorrizal.command"
local help <const> = require "mycorrizal.command.help"
local manifests <const> = require "mycorrizal.modules.manifests"
local parse_arguments <const> = require "mycorrizal.command.parse_arguments"

local M <const> = {}

local USAGE_TEXT <const> = [[
usage: pulse                     start a Lua REPL on a node
       pulse -e LUA [--json]     evaluate Lua on a node and print the results
       pulse FILE.lua [ARG…]     run a Lua script on a node; also: pulse < FILE
       pulse COMMAND …           run one of the commands below
       pulse help COMMAND        show the help of a command
]]

local GLOBAL_OPTIONS <const> = {
  {
    "--connect ADDRESS",
    "HOST:PORT or socket path of a node. (default: $PULSE_CONNECT, or else the only node running in this directory, "
      .. "./*.myco/pulse.sock)",
  },
  { "--token FILE", "File that contains your credential. (default: $PULSE_TOKEN)" },
  {
    "--color WHEN",
    "When to use colour: always, never or auto. auto uses colour on a terminal "
      .. "unless $NO_COLOR is set. (default: auto)",
  },
  { "--json", "Print results and errors as JSON." },
  { "-i, --interactive", "Evaluate standard input line by line, as the REPL does, even if it is not a terminal." },
  { "--no-pager", "Print long output directly instead of through $PAGER." },
  {
    "--completion SHELL",
    "Print the completion script for bash, zsh or fish. Example: source <(pulse --completion bash)",
  },
}

local FOOTER <const> = "A septum (plural: septa) is a key-value bucket, and a hypha (plural: hyphae) is\none of its "
  .. "shards. To run Lua on other nodes, begin it with @all, @NAME,… or\n@leader:ELECTION."

-- The first words of the core's commands, grouped under headings.
local HELP_TOPICS <const> = {
  { "Keys and values", "get put del incr append touch expire take commit process count scan load watch" },
  { "Buckets and shards", "septa septum hyphae hypha hot why trace" },
  { "Messages", "pub sub request topics services delayed cron" },
  { "Streams and jobs", "streams stream consumers lag fetch replay dlq jobs" },
  { "Elections and locks", "leaders campaign transfer lock locks lease" },
  { "Cluster", "top doctor nodes members voters status events log metrics topology discovery features config "
    .. "tasks drain remove scrub clock" },
  { "Policies", "policy" },
  { "Access control", "user role audit revoke keys" },
  { "Backup", "backup restore" },
}

-- Returns the help headings with their commands, including those of modules, whose new headings come last.
local function all_topics()
  local topics <const>, by_heading <const> = {}, {}
  local function add_topic(heading, words)
    if not by_heading[heading] then
      by_heading[heading] = { heading, "" }
      topics[#topics + 1] = by_heading[heading]
    end
    by_heading[heading][2] = ("%s %s"):format(by_heading[heading][2], words)
  end
  for _, topic in ipairs(HELP_TOPICS) do add_topic(topic[1], topic[2]) end
  for _, manifest in ipairs(manifests.all()) do
    for heading, words in pairs(manifest.help_topics or {}) do add_topic(heading, words) end
  end
  return topics
end

local function command_rows(first_word)
  local rows, definition, subcommands = {}, command.find(first_word), parse_arguments.list_subcommands(first_word)
  if definition then rows[1] = { first_word, definition.summary } end
  if subcommands[1] then rows[#rows + 1] = { first_word .. " …", table.concat(subcommands, ", ") } end
  return rows
end

--- Returns the list of all commands, grouped by topic.
---@return string
function M.overview()
  local rows, headings = {}, {}
  for _, topic in ipairs(all_topics()) do
    headings[#rows + 1] = topic[1]
    for first_word in topic[2]:gmatch("%S+") do
      for _, row in ipairs(command_rows(first_word)) do rows[#rows + 1] = row end
    end
  end
  local lines = {}
  for i, row in ipairs(help.format_columns(rows)) do
    if headings[i] then lines[#lines + 1] = ("\n%s"):format(headings[i]) end
    lines[#lines + 1] = row
  end
  lines[#lines + 1] = "\nOptions"
  return ("%s%s\n%s\n\n%s\n"):format(
    USAGE_TEXT, table.concat(lines, "\n"), table.concat(help.format_columns(GLOBAL_OPTIONS), "\n"), FOOTER)
end

-- Returns the help for a command group such as `cron`. A group such as `jobs` is also a command by itself.
local function group_help(first_word, subcommands)
  local rows, definition = {}, command.find(first_word)
  for i, word in ipairs(subcommands) do
    local name = ("%s %s"):format(first_word, word)
    rows[i] = { name, command.find(name).summary }
  end
  local heading = definition and help.format_command_help(definition) .. "\n\nsubcommands:"
    or ("usage: pulse %s COMMAND …\n"):format(first_word)
  return ("%s\n%s\n\nRun `pulse help %s COMMAND` for details.\n"):format(
    heading, table.concat(help.format_columns(rows), "\n"), first_word)
end

--- Returns the help for a command or a command group, or the overview if `words` is empty.
---@param words string[]
---@return string?
---@return string? message the error if the command does not exist
---@return string? group the command group, if only the subcommand is unknown
function M.for_command(words)
  if not words[1] then return M.overview() end
  local subcommands = parse_arguments.list_subcommands(words[1])
  if subcommands[1] and not (words[2] and command.find(words[1] .. " " .. words[2])) then
    if not words[2] or command.find(words[1]) then return group_help(words[1], subcommands) end
  end
  local definition, message, group = parse_arguments.find_command(words)
  if not definition then return nil, message --[[@as string]], group end
  return help.format_command_help(definition) .. "\n"
end

return M
