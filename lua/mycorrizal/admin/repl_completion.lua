-- Tab completion in the REPL: variables, fields and methods, and the cluster's names inside quotes.

local api_reference <const> = require "mycorrizal.admin.api_reference"
local repl_locals <const> = require "mycorrizal.admin.repl_locals"

local M <const> = {}

local function add_identifiers(names, from)
  if type(from) ~= "table" then return end
  for name in next, from do
    if type(name) == "string" and name:match("^[%a_][%w_]*$") then names[name] = true end
  end
end

local function field_names_of(object)
  local names = {}
  add_identifiers(names, object)
  local meta = type(object) == "string" and { __index = string } or type(object) == "table" and getmetatable(object)
  if type(meta) == "table" then
    add_identifiers(names, meta.__methods or meta.__index)
    for _, name in ipairs(meta.__names and meta.__names(object) or {}) do add_identifiers(names, { [name] = true }) end
  end
  return names
end

local KEYWORDS <const> = [[and break do else elseif end false for function goto if in local nil not or repeat return
  then true until while]]

local function fitting(names, partial)
  local matching_names = {}
  for name in pairs(names) do
    if name:sub(1, #partial) == partial then matching_names[#matching_names + 1] = name end
  end
  table.sort(matching_names)
  return matching_names
end

local function global_names(session, exposed)
  local names = {}
  add_identifiers(names, session.env)
  add_identifiers(names, session.locals)
  add_identifiers(names, _G)
  add_identifiers(names, exposed(session.node))
  for word in KEYWORDS:gmatch("%a+") do names[word] = true end
  return names
end

-- Returns the value at a path such as "a.b.c". It calls nothing except the lookup of a septum by name.
local function value_at_path(env, path)
  local object = env
  for name in path:gmatch("[%a_][%w_]*") do
    local kind = type(object)
    if kind ~= "table" and kind ~= "string" then return nil end
    object = object[name]
  end
  return object
end

-- The reports, and their fields, that supply names to complete inside quotes. Names that need escaping are skipped.
local FIELD_BY_REPORT <const> = { septa = "name", subscriptions = "subject", leaders = "subsystem", members = "name" }

local function cluster_names(node)
  local names = {}
  for topic, field in pairs(FIELD_BY_REPORT) do
    for _, row in ipairs(node:inspect(topic) or {}) do
      if not row[field]:find("^_") and not row[field]:find("[%c\"'\\]") then names[row[field]] = true end
    end
  end
  return names
end

local function queue_names(node)
  local names = {}
  for _, row in ipairs(node.jobs:queues() or {}) do names[row.queue] = not row.queue:find("[%c\"'\\]") or nil end
  return names
end

-- If `text` ends where a key of a call's table argument begins, returns the path of the called function.
local function function_taking_key(text)
  text = text:gsub('%b""', ""):gsub("%b''", ""):gsub("%b{}", "_"):gsub("%b()", "_")
  if not text:find("[{,]%s*$") then return nil end
  return text:match("([%a_][%w_.:]*)%s*%([^({]*{[^({]*$") or text:match("([%a_][%w_.:]*)%s*{[^({]*$")
end

-- If `text` ends inside a string literal, returns the part after the opening quote.
local function unterminated_string(text)
  local quote, start = nil, 1
  for at, char in text:gmatch("()([\"'])") do
    if not quote then
      quote, start = char, at + 1
    elseif char == quote then
      quote = nil
    end
  end
  return quote and text:sub(start)
end

--- Implements Session:complete().
---@param session table
---@param text string
---@param exposed fun(node: myco.node): table Returns the host's functions.
---@return integer start
---@return string[] names
function M.complete(session, text, exposed)
  local unclosed_string = unterminated_string(text)
  if unclosed_string then
    local list_names <const> = text:find("jobs:[%w_]+[%s(]*[\"'][^\"']*$") and queue_names or cluster_names
    return #text - #unclosed_string + 1, fitting(list_names(session.node), unclosed_string)
  end
  local env <const> = repl_locals.new_environment(session.locals, session.env)
  local key_start <const>, key <const> = text:match("()([%w_]*)$")
  local called <const> = function_taking_key(text:sub(1, key_start - 1))
  local fn <const> = called and value_at_path(env, called)
  local options <const> = type(fn) == "function" and fitting(api_reference.option_names(fn), key) or {}
  if options[1] then return key_start, options end
  local start, path = text:match("()([%a_][%w_.:]*)$")
  if not start then return #text + 1, {} end
  local object_path, separator, partial = path:match("^(.*)([.:])([%w_]*)$")
  local object = object_path and value_at_path(env, object_path)
  local names = object_path and field_names_of(object) or global_names(session, exposed)
  partial = partial or path
  local found = {}
  for name in pairs(names) do
    local fits = name:sub(1, #partial) == partial and (partial ~= "" or name:sub(1, 1) ~= "_")
    if fits and (separator ~= ":" or type(object[name]) == "function") then found[#found + 1] = name end
  end
  table.sort(found)
  return #text - #partial + 1, found
end

return M
