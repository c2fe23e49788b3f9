-- Loads a workflow definition: a Lua file that returns a list of steps, or the same list in JSON.
--
--     return {
--       doc = "Paid orders into the warehouse.",
--       { "file", path = "/var/log/shop/*.jsonl" },
--       { "filter", where = "status == 'paid'" },
--       function(order) order.region = order.customer:sub(1, 2) end,
--       { "postgres", url = env "WAREHOUSE", table = "orders", key = "id" },
--     }
--
-- A definition runs in a sandbox without I/O. A local file can also call env "NAME" and secret "FILE" to read values
-- from its machine. A published definition cannot, and must use the machine's named connections instead.

local json <const> = require "mycorrizal.json"
local line_numbers <const> = require "mycorrizal.workflow.definition.line_numbers"
local name_on_disk <const> = require "mycorrizal.io.name_on_disk"
local paths <const> = require "mycorrizal.io.path"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

---@class myco.workflow.definition
---@field file string
---@field name string
---@field directory string
---@field source string
---@field content table
---@field line_numbers myco.workflow.line_numbers?
---@field is_unchecked boolean? True if published before workflows had permission checks. See permissions.lua.

local ALLOWED_GLOBALS <const> = {
  "assert", "error", "ipairs", "next", "pairs", "pcall", "rawequal", "rawget", "rawlen", "rawset", "select",
  "setmetatable", "tonumber", "tostring", "type", "xpcall", "_VERSION",
}
local ALLOWED_LIBRARIES <const> = { "math", "string", "table", "utf8" }

-- A normal definition needs a few thousand instructions. The limit keeps an endless loop from blocking the thread.
local LUA_INSTRUCTIONS_MAX <const> = 5000000
local NESTING_MAX <const> = 32

-- Gives a definition its own copies of the standard libraries, so that it cannot change functions that connectors call.
local function copy_libraries(environment)
  for _, name in ipairs(ALLOWED_LIBRARIES) do
    environment[name] = {}
    for field, value in pairs(_G[name]) do environment[name][field] = value end
  end
  function environment.getmetatable(value) return type(value) == "table" and getmetatable(value) or nil end
end

-- Returns a deep copy without metatables, so that no metamethod runs when a connector reads its options.
local function copy_without_metatables(value, depth)
  if type(value) ~= "table" then return value end
  if depth > NESTING_MAX then error("the definition is nested too deeply or contains a reference to itself", 0) end
  local copy = {}
  for key, item in next, value do copy[key] = copy_without_metatables(item, depth + 1) end
  return copy
end

local function deny_local_access()
  error('a published workflow cannot use env or secret to read local values: use connection = "NAME" instead, and '
    .. "define the connection in the machine's configuration", 2)
end

local function new_environment(directory)
  local environment = { os = { time = os.time, date = os.date, clock = os.clock } }
  for _, name in ipairs(ALLOWED_GLOBALS) do environment[name] = _G[name] end
  copy_libraries(environment)
  environment._G = environment
  if not directory then
    environment.env, environment.secret = deny_local_access, deny_local_access
    return environment
  end
  function environment.env(name, default)
    local value = os.getenv(name)
    if value and value ~= "" then return value end
    if default == nil then error(("the environment variable %s is not set"):format(name), 2) end
    return default
  end
  function environment.secret(path)
    local secret <const>, message = text_file.read(paths.resolve(directory, path))
    if not secret then error("cannot open the secret file " .. message, 2) end
    return (secret:gsub("%s+$", ""))
  end
  return environment
end

local function read_json(file, source)
  local decoded_definition, message, code = json.decode(source)
  if not decoded_definition then return nil, ("%s: %s"):format(file, message), code end
  return decoded_definition
end

local function read_lua(file, source, directory)
  local chunk, message = load(source, "@" .. file, "t", new_environment(directory))
  if not chunk then return nil, message, "EINVAL" end
  local thread = coroutine.create(chunk)
  local is_overdue
  local function abort()
    is_overdue = true
    debug.sethook(thread, abort, "", 1) -- Raise again if pcall() catches this.
    error("not enough memory", 0) -- Only this error skips the handler of xpcall(), which no hook could interrupt.
  end
  debug.sethook(thread, abort, "", LUA_INSTRUCTIONS_MAX)
  local ok, content = coroutine.resume(thread)
  if is_overdue then ok, content = false, "the definition takes too long to evaluate" end
  if ok and coroutine.status(thread) ~= "dead" then
    ok, content = false, "the definition must not wait or yield while it is evaluated"
  end
  if ok and not directory then ok, content = pcall(copy_without_metatables, content, 0) end
  if not ok then return nil, tostring(content), "EINVAL" end
  return content
end

--- Returns the default name of the workflow in a file: the file's name without its extension.
---@param file string
---@return string
function M.name_of(file) return paths.name(file):match "(.+)%.%w+$" or paths.name(file) end

--- Evaluates a definition's text. The steps are not validated yet.
---@param file string The file name.
---@param file_content string
---@param directory string? The directory of the file, or nil for a published definition.
---@return myco.workflow.definition?
---@return string? message
---@return string? code
function M.parse(file, file_content, directory)
  local source <const>, encoding_error = text_file.decode(file_content, file)
  if not source then return nil, encoding_error, "EINVAL" end
  local is_json = file:match("%.json$")
  local content, message, code
  if is_json then
    content, message, code = read_json(file, source)
  else
    content, message, code = read_lua(file, source, directory)
  end
  if content == nil and message then return nil, message, code end
  if type(content) ~= "table" then
    return nil, ('%s: the file returns %s instead of a list of steps, such as return { { "file", … }, … }'):format(
      file, content == nil and "nothing" or "a " .. type(content)), "EINVAL"
  end
  return {
    file = file, name = M.name_of(file), directory = directory or ".",
    source = source, content = content, line_numbers = not is_json and line_numbers.of_returned_table(source) or nil,
  }
end

--- Reads and parses a workflow's definition file.
---@param file string
---@return myco.workflow.definition?
---@return string? message
---@return string? code
function M.read(file)
  local handle <close>, open_error = io.open(file, "rb")
  local source = handle and handle:read("a")
  if not source then
    local reason = (open_error or "not a regular file"):gsub("^.*: ", "")
    return nil, ("cannot read %s: %s"):format(file, reason), "EINVAL"
  end
  local definition <const>, message, code = M.parse(file, source, paths.normalize(file):match("^(.*)/[^/]*$") or ".")
  -- The name identifies the stored positions, so it must not depend on how the user typed it.
  if definition then definition.name = M.name_of(name_on_disk(file)) end
  return definition, message, code
end

--- Returns the location of an entry, such as "orders.lua:5", given the keys that lead to it.
---@param definition myco.workflow.definition
---@param ... string|integer
---@return string
function M.format_location(definition, ...)
  local line_entry = definition.line_numbers
  local line
  for _, key in ipairs({ ... }) do
    line_entry = line_entry and line_entry[key]
    line = line_entry and line_entry[0] or line
  end
  return line and ("%s:%d"):format(definition.file, line) or definition.file
end

--- Sorts problems by line number, and keeps the order of those on the same line.
---@param problems myco.workflow.problem[]
---@return myco.workflow.problem[]
function M.sort_problems(problems)
  local sort_keys = {}
  for i, problem in ipairs(problems) do sort_keys[problem] = { tonumber(problem.where:match(":(%d+)$")) or 0, i } end
  table.sort(problems, function(a, b)
    local key_a, key_b = sort_keys[a], sort_keys[b]
    if key_a[1] ~= key_b[1] then return key_a[1] < key_b[1] end
    return key_a[2] < key_b[2]
  end)
  return problems
end

return M
