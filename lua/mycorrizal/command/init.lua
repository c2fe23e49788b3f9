-- The one-shot commands of pulse. Each file in this directory returns definitions. The client uses them to parse the
-- command line, and the node runs them.

---@class myco.flag
---@field [1] string|false The placeholder of the flag's value, or false if it takes none.
---@field [2] string The help text.
---@field integer boolean?
---@field min integer? The smallest value of an integer flag. (default: 0)
---@field max integer? The largest value of an integer flag. (default: math.maxinteger)
---@field duration boolean?
---@field fence boolean? The value is a fencing token, NAME:EPOCH.
---@field file string? The value is a file, whose content is passed as the argument of this name.
---@field stdin string? the option that gets the content of standard input, without the final newline
---@field lines boolean? The value is a JSON Lines file, whose content is sent to the node.
---@field values string[]? The allowed values. A placeholder of the form a|b|c also declares them.
---@field names string? The kind of object that the value names, for completion: see pulse/completion.lua.

---@class myco.argument
---@field [1] string The argument's name.
---@field [2] string? description; the common arguments have one in mycorrizal.command.help
---@field optional boolean?
---@field file boolean? The value is a file, whose content is sent to the node.
---@field definition boolean? The value is a workflow's name, or a file whose name and content are sent to the node.
---@field rest boolean|"--"|nil Collects the remaining words. With "--", the usage line shows them after a "--".
---@field lifetime boolean? The value is a duration, or "never".
---@field names string? See myco.flag.
---@field values string[]?

---@alias myco.command.run fun(context: table, args: table, flags: table): table?, string?, string?

---@class myco.command
---@field name string one or two words
---@field alias string? A shorter name.
---@field summary string
---@field doc string? A longer description, for --help.
---@field args myco.argument[]
---@field flags table<string, myco.flag>?
---@field missing string? The meaning of exit status 1.
---@field limit number? The time limit in seconds, or 0 to run until cancelled. (default: 60)
---@field secret string? The field of the result's value that other users must not be able to read.
---@field quotes_records true|string? Its output can contain reasons of failed records (access/record_quotes.lua). A
--- string is the argument that names their workflow.
---@field client myco.command.run? Runs in the client, and may request `run` from the node.
---@field prepare (fun(args: table): true?, string?)? Completes the arguments in the client, after files are read.
---@field preview (fun(args: table): string?)? Names a command whose `warning` the client shows before it runs this one.
---@field run myco.command.run?
---@field alone boolean? `run` needs no node, and runs in the client
--- The context is {node, who, emit(item), flush(), may(system, method, name)}. admin/required_rights.lua lists the
--- permission that a command requires, and the command checks any further permissions with `may`.
--- `emit` returns the number of unsent bytes, if known. `flush` waits until pulse has written the items.
--- The result is {value = for --json, text = for people, bytes = written to stdout unchanged, columns = the columns of
--- the value's rows, missing = a message, head = a line above the rows, rows = the rows if the value is not a list,
--- status = the exit status, headings = by column, if a heading differs from the column's name}.

local fence <const> = require "mycorrizal.nodosum.fence"
local manifests <const> = require "mycorrizal.modules.manifests"
local text <const> = require "mycorrizal.text"

local M <const> = {}

--- A file of this directory. The second field has the first words of its commands and aliases, unless that is just the
--- file's name. Loading all files would double the run time of pulse, and take memory in the node.
---@alias myco.command.file { [1]: string, [2]: string? }

-- The core's files, in the order of the help. Modules list theirs in their manifests.
---@type myco.command.file[]
local FILES <const> = {
  { "cluster", "nodes locks hyphae shards features remove status metrics" },
  { "drain" },
  { "accept_loss", "hypha" },
  { "members_and_leaders", "members leaders voters" },
  { "campaign_and_lock", "campaign lock" },
  { "transfer" },
  { "lease" },
  { "discovery" },
  { "septum", "septa septum" },
  { "keys", "get put del process count scan" },
  { "access", "revoke user role" },
  { "audit" },
  { "key_updates", "incr append touch expire take" },
  { "commit" },
  { "key_inspection", "hot why" },
  { "trace" },
  { "watch" },
  { "gossip_keys", "keys" },
  { "load" },
  { "pubsub", "pub sub request req topics" },
  { "jobs", "delayed cron jobs" },
  { "streams", "streams stream consumers lag replay fetch" },
  { "stream_positions", "stream" },
  { "dlq" },
  { "policy" },
  { "policy_status", "policy" },
  { "show_logs", "events log" },
  { "topology" },
  { "services" },
  { "tasks" },
  { "overview", "top doctor" },
  { "config" },
  { "backup", "backup restore" },
  { "backup_now", "backup" },
  { "scrub" },
  { "clock" },
}

local function load(files, first_word, definitions)
  for _, file in ipairs(files or {}) do
    if not first_word or (" %s "):format(file[2] or file[1]):find(" " .. first_word .. " ", 1, true) then
      local found <const> = require("mycorrizal.command." .. file[1])
      table.move(found, 1, #found, #definitions + 1, definitions)
    end
  end
  return definitions
end

local function find_in(files, name)
  for _, definition in ipairs(load(files, name:match "^%S*", {})) do
    if definition.name == name or definition.alias == name then return definition end
  end
end

--- Returns all commands, in the order of the help.
---@return myco.command[]
function M.all()
  local definitions <const> = load(FILES, nil, {})
  for _, manifest in ipairs(manifests.all()) do load(manifest.commands, nil, definitions) end
  return definitions
end

--- Returns the command with this name.
---@param name string
---@return myco.command?
function M.find(name)
  local definition = find_in(FILES, name)
  if definition then return definition end
  -- In `get carts`, the second word is an argument, so the manifests need not be loaded.
  local parent <const> = find_in(FILES, name:match "^%S*")
  if parent and parent.args[1] then return nil end
  for _, manifest in ipairs(manifests.all()) do definition = definition or find_in(manifest.commands, name) end
  return definition
end

-- ── Checking ──

local function check_flag(definition, name, value)
  local flag = definition.flags and definition.flags[name]
  if not flag then return nil, ("unknown option --%s"):format(name) end
  if not flag[1] then return value == true, ("--%s takes no value"):format(name) end
  if flag.integer then
    local number <const> = math.tointeger(tonumber(value))
    local min <const>, max <const> = flag.min or 0, flag.max or math.maxinteger
    if not number then return nil, ("--%s %s: not an integer from %d to %d"):format(name, tostring(value), min, max) end
    if number < min or number > max then
      return nil, ("--%s must be from %d to %d, but is %d"):format(name, min, max, number)
    end
  end
  if flag.duration then
    local ms, message = text.parse_duration(tonumber(value) or value)
    if not ms then return nil, ("--%s: %s"):format(name, message) end
  end
  if flag.fence and not fence.parse(tostring(value)) then
    return nil, ("--%s %s: expected NAME:EPOCH, with an epoch greater than 0"):format(name, tostring(value))
  end
  return true
end

--- Validates the named arguments and the flags, and converts numeric strings to numbers.
---@param definition myco.command
---@param args table?
---@param flags table?
---@return table? args
---@return string? message
function M.check(definition, args, flags)
  args, flags = args or {}, flags or {}
  for _, argument in ipairs(definition.args) do
    local value = args[argument[1]]
    if value == nil and not argument.optional then return nil, ("%s is missing"):format(argument[1]:upper()) end
    if value ~= nil and type(value) ~= (argument.rest and "table" or "string") then
      return nil, ("%s must be a string"):format(argument[1]:upper())
    end
    if value and argument.lifetime and value ~= "never" then
      local ms, message = text.parse_duration(value)
      if not ms then return nil, ("%s: %s"):format(argument[1]:upper(), message) end
    end
  end
  for name, value in pairs(flags) do
    local ok, message = check_flag(definition, name, value)
    if not ok then return nil, message end
    local flag = definition.flags[name]
    if flag.integer or flag.duration then
      flags[name] = math.tointeger(tonumber(value)) or tonumber(value) or value
    end
  end
  return args
end

return M
