-- A discovery source: one entry of the option `join`, and the `discovery` policy that queries it.
--
--     "dns:shop.internal:7946?every=10s"
--       scheme  the policy mycorrizal/policy/discovery/dns.lua; policy:FILE.lua is a custom policy
--       address passed to the policy unchanged
--       options the policy's own, and `every` (default: 30s) and `timeout` (default: 5s), which all sources have
--
-- A discovery policy follows the contract of all policies: kind, doc, options, one function, examples. But it does I/O
-- through the kit that it receives, so it runs as a task in the node's Lua state, and not in the sandbox. Its examples
-- run with a kit that has only canned responses. Besides discover(world, options), it may have serve(world, options),
-- which runs as long as the source does, and leave(world, options), which runs when the node closes.

local backoff <const> = require "mycorrizal.backoff"
local library <const> = require "mycorrizal.library_files"
local paths <const> = require "mycorrizal.io.path"
local same <const> = require "mycorrizal.util.deep_equal"
local stream <const> = require "mycorrizal.io.socket"
local text <const> = require "mycorrizal.text"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

local SOURCE_MAX <const> = 64 << 10
local FIRST_MS <const> = 1000 -- the delay before the second run
local ALONE_MS <const> = 5000 -- the longest delay between runs while this node is alone
local FIELDS <const> = {
  kind = "string", doc = "string", options = "table", discover = "function", serve = "function", leave = "function",
  examples = "table",
}
local GLOBALS <const> = {
  "assert", "error", "ipairs", "next", "pairs", "select", "setmetatable", "tonumber", "tostring", "type", "math",
  "string", "table", "utf8",
}

---@class myco.discovery.policy
---@field doc string
---@field options table<string, { type: string, default: any, doc: string }>
---@field discover fun(world: table, options: table): table?, string?, string?
---@field serve (fun(world: table, options: table))?
---@field leave (fun(world: table, options: table))?
---@field examples table[]

-- ── The contract ──

local TYPES <const> = { string = "string", number = "number", integer = "number", boolean = "boolean" }

local function check_option(name, option)
  if type(name) ~= "string" then return "option names must be strings" end
  if type(option) ~= "table" then return ("option '%s' must be a table {type, default, doc}"):format(name) end
  if type(option.doc) ~= "string" or option.doc == "" then
    return ("option '%s' has no doc field: add a description"):format(name)
  end
  local fits = TYPES[option.type] == type(option.default)
  if not fits or option.type == "integer" and math.type(option.default) ~= "integer" then
    return ("option '%s': the default is not of type '%s' (valid types: string, number, integer, boolean)"):format(
      name, tostring(option.type))
  end
end

local function check_examples(examples)
  if #examples == 0 then return "has no examples" end
  for i, example in ipairs(examples) do
    local given = type(example) == "table" and example.given
    if type(given) ~= "table" then return ("example %d has no 'given' field with the policy's input"):format(i) end
    if example.expect == nil then return ("example %d has no 'expect' field with the expected result"):format(i) end
  end
end

local function check_policy(policy)
  if type(policy) ~= "table" then return ("the file returns a %s, not a policy table"):format(type(policy)) end
  for field, value in pairs(policy) do
    if not FIELDS[field] then
      return ("the discovery policy has an unknown field '%s' (known: kind, doc, options, discover, serve, leave, "
        .. "examples)"):format(
        tostring(field))
    end
    if type(value) ~= FIELDS[field] then
      return ("the discovery policy's field %s has the wrong type (%s)"):format(field, type(value))
    end
  end
  if policy.kind ~= "discovery" then
    return ("the policy is of kind '%s', not 'discovery'"):format(tostring(policy.kind))
  end
  if not policy.doc or policy.doc == "" then return "the field 'doc' is missing" end
  if not policy.discover then return "the discovery policy has no function 'discover'" end
  for name, option in pairs(policy.options or {}) do
    local wrong = check_option(name, option)
    if wrong then return wrong end
  end
  return check_examples(policy.examples or {})
end

-- Tables are copied, so that a policy's changes affect no other code.
local function new_globals()
  local env = {}
  for _, name in ipairs(GLOBALS) do
    local global = _G[name]
    if type(global) == "table" then
      env[name] = {}
      for key, value in pairs(global) do env[name][key] = value end
    else
      env[name] = global
    end
  end
  return env
end

--- Loads and validates a policy from its source, without running its examples.
---@param name string The name to use in error messages.
---@param source string
---@return myco.discovery.policy?
---@return string? message
---@return string? code
function M.load(name, source)
  local function refuse(why) return nil, ("policy discovery/%s: %s"):format(name, why), "EPOLICY" end
  if #source > SOURCE_MAX then return refuse("the discovery policy's source code is longer than 64 KiB") end
  local chunk, message = load(source, "=" .. name, "t", new_globals())
  if not chunk then return refuse(message) end
  local ok, policy = pcall(chunk)
  local wrong = not ok and tostring(policy) or check_policy(policy)
  if wrong then return refuse(wrong) end
  return policy
end

-- ── Examples ──

-- A mock socket that receives the datagrams in the list.
local function recorded_socket(datagrams)
  local at = 0
  local socket = { send = function() return true end, close = function() end }
  function socket.receive()
    at = at + 1
    if datagrams[at] then return datagrams[at], "127.0.0.1:1" end
    return nil, "timed out", "ETIMEDOUT"
  end
  return setmetatable(socket, { __close = socket.close })
end

--- A kit with the canned responses of an example: answers["resolve db.internal A"] = { … }. answers.udp has the
--- datagrams that a socket receives.
---@param answers table<string, any>
---@return table
function M.recorded_kit(answers)
  local kit = { log = function() end, sleep = function() end, json = require "mycorrizal.json", store = {} }
  local now_ms = 0
  kit.now_ms = function()
    now_ms = now_ms + 10
    return now_ms
  end
  kit.udp = function() return recorded_socket(answers.udp or {}) end
  local function answer(...)
    local words = {}
    for i = 1, select("#", ...) do
      local word = select(i, ...)
      if type(word) == "string" and word ~= "" then words[#words + 1] = word end
    end
    local found = answers[table.concat(words, " ")]
    if found == nil then
      return nil, table.concat(words, " ") .. ": the policy's example has no mock response for this call", "ENOTFOUND"
    end
    return found
  end
  for _, name in ipairs { "resolve", "http_get", "http_put", "read_file" } do
    kit[name] = function(...) return answer(name, ...) end
  end
  for _, name in ipairs { "list", "get", "put", "del" } do
    kit.store[name] = function(...) return answer("store." .. name, ...) end
  end
  kit.addresses = function(name, port, server)
    return require("mycorrizal.discovery.kit").addresses(kit.resolve, name, port, server)
  end
  return kit
end

local function defaults(policy)
  local options = {}
  for name, described in pairs(policy.options or {}) do options[name] = described.default end
  return options
end

--- Runs the examples of a policy.
---@param name string
---@param policy myco.discovery.policy
---@return true?
---@return string? message
---@return string? code
function M.run_examples(name, policy)
  for i, example in ipairs(policy.examples) do
    local function refuse(why) return nil, ("policy discovery/%s: example %d: %s"):format(name, i, why), "EPOLICY" end
    local world, options = {}, defaults(policy)
    for key, value in pairs(example.given) do world[key] = value end
    for key, value in pairs(world.options or {}) do options[key] = value end
    world.kit, world.options, world.answers = M.recorded_kit(world.answers or {}), nil, nil
    local ok, found, message = pcall(policy.discover, world, options)
    if not ok or not found then return refuse(tostring(ok and message or found)) end
    local expect = example.expect
    if type(expect) ~= "function" then expect = function(answer) return same(answer, example.expect) end end
    local good, holds = pcall(expect, found)
    if not good then return refuse(tostring(holds)) end
    if holds == false then return refuse("the policy's result does not match the 'expect' value of its example") end
  end
  return true
end

-- ── Sources ──

local function unescape(value)
  return (value:gsub("%%(%x%x)", function(code) return string.char(tonumber(code, 16)) end))
end

local function find_policy(scheme, address)
  if scheme ~= "policy" then
    local source <const> = library.read_module("mycorrizal.policy.discovery." .. scheme)
    if not source then return nil, ("unknown discovery source '%s'"):format(scheme), "ENOTFOUND" end
    return M.load(scheme, source)
  end
  local source, message, code = text_file.read(address, 2 * SOURCE_MAX)
  if not source then return nil, message, code end
  return M.load(paths.name(address):match("(.+)%.lua$") or address, source)
end

local READERS <const> = {
  string = function(value) return value end,
  number = tonumber,
  integer = function(value) return math.tointeger(tonumber(value)) end,
  boolean = function(value) return value == "true" or (value ~= "false" and nil) end,
}

local function set_option(source, name, value)
  if name == "every" or name == "timeout" then
    local ms, message = text.parse_duration(value)
    if not ms or ms < 100 then return nil, message or name .. " must be at least 100ms" end
    source[name .. "_ms"] = ms
    return true
  end
  local described = source.policy.options and source.policy.options[name]
  if not described then return nil, ("unknown option '%s'"):format(name) end
  local read = READERS[described.type](value)
  if read == nil then return nil, ("option %s: '%s' is not of type %s"):format(name, value, described.type) end
  source.options[name] = read
  return true
end

---@class myco.discovery.source
---@field place string The entry of `join`, as it was written.
---@field scheme string
---@field address string
---@field policy myco.discovery.policy
---@field options table
---@field every_ms number
---@field timeout_ms number
---@field status "starting"|"found"|"failed"
---@field found string[] The addresses (ADDRESS:PORT) from the last successful run.
---@field error string? The error of the last run.
---@field failures integer The number of consecutive failures.
---@field runs integer
---@field asked_ms number? The time of the last run, on the event loop's clock.
---@field next_ms number?

--- Parses an entry of `join`, and loads its policy.
---@param place string
---@return myco.discovery.source?
---@return string? message
---@return string? code
function M.read(place)
  local scheme, address, words = place:match("^(%l+):([^?]*)%??(.*)$")
  if not scheme then return nil, ("'%s' is not a valid discovery source"):format(place), "EINVAL" end
  address = unescape(address)
  local policy, message, code = find_policy(scheme, address)
  if not policy then return nil, ("join: %s: %s"):format(place, message), code end
  local source = {
    place = place, scheme = scheme, address = address, policy = policy, options = defaults(policy), every_ms = 30000,
    timeout_ms = 5000, status = "starting", found = {}, failures = 0, runs = 0,
  }
  for name, value in words:gmatch("([^&=]+)=([^&]*)") do
    local ok
    ok, message = set_option(source, name, unescape(value))
    if not ok then return nil, ("join: %s: %s"):format(place, message), "EINVAL" end
  end
  return source
end

--- Returns the delay before the source's next run, with jitter.
---@param source myco.discovery.source
---@param ms number The normal interval.
---@param alone_runs integer? The earlier runs since this node has been alone, or nil if it need not hurry.
---@return number
function M.delay_ms(source, ms, alone_runs)
  if source.failures > 0 then
    ms = backoff.delay(FIRST_MS, ms, source.failures - 1)
  elseif alone_runs then
    ms = math.min(backoff.delay(FIRST_MS, ALONE_MS, alone_runs), ms)
  end
  return ms * (0.9 + 0.2 * math.random())
end

-- ── Results ──

local FOUND_MAX <const> = 64

--- Converts a policy's result to addresses, without this node and without entries beyond 64.
---@param answer any
---@param own table {id, addresses}
---@return string[]?
---@return string? message
function M.check_answer(answer, own)
  if type(answer) ~= "table" then
    return nil, ("the discovery policy returned a %s, not a list"):format(type(answer))
  end
  local mine, out = {}, {}
  for _, address in ipairs(own.addresses) do mine[address] = true end
  for i, item in ipairs(answer) do
    local address, id = item, nil
    if type(item) == "table" then address, id = item.address, item.id end
    local parsed = type(address) == "string" and stream.parse_address(address)
    if not parsed or parsed.path or parsed.port == 0 then
      return nil, ("item %d in the discovery policy's result is not ADDRESS:PORT: %s"):format(i, tostring(address))
    end
    if id ~= own.id and not mine[address] and #out < FOUND_MAX then
      out[#out + 1] = address
      mine[address] = true
    end
  end
  return out
end

return M
