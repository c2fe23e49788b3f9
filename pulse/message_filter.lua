-- `pulse sub --where`: the messages for which an expression is true. It is evaluated here, on the user's own side: who
-- may listen to a node may not run code on it.

local json <const> = require "mycorrizal.json"
local rates <const> = require "mycorrizal.command.message_rates"

local M <const> = {}

-- Programs in C, and `pulse pub`, say tables as JSON text.
local function fields_of(data)
  if type(data) ~= "string" or not data:find("^%s*[{%[]") then return data end
  local ok, decoded = pcall(json.decode, data)
  return ok and decoded or data
end

-- A Lua expression over subject, data and headers. What it can't be asked of (a field of no table) is no match.
local function compile(expression)
  local scope = { string = string, math = math, tonumber = tonumber, tostring = tostring, type = type }
  local chunk, message = load("return " .. expression, "=--where", "t", scope)
  if not chunk then return nil, message, "EINVAL" end
  return function(msg)
    scope.subject, scope.data, scope.headers = msg.subject, fields_of(msg.data), msg.headers or {}
    local ok, wanted = pcall(chunk)
    return ok and wanted
  end
end

--- Asks the node for all messages, and shows those that are wanted; with --count until there were so many, with --rates
--- how many there are.
---@param client pulse.client
---@param request table
---@param show fun(item: table)
---@return table? reply
---@return string? message
---@return string? code
function M.request(client, request, show)
  local flags = request.flags
  local wanted, message, code = compile(flags.where)
  if not wanted then return nil, message, code end
  local count, counter, seen = flags.count, flags.rates and rates.start(show, flags.every), 0
  request.flags = { queue = flags.queue, timeout = flags.timeout }
  local reply, why, failed = client:request(request, function(part)
    local item = part.item
    if not item then return end
    if item.ready then return show(item) end
    if count and seen >= count or not wanted(item) then return end
    seen = seen + 1
    if counter then counter:add(item) else show(item) end
    if seen == count then client:cancel() end
  end)
  if counter then counter:close() end
  if count and seen >= count then return { result = { items = true } } end
  if reply and count then reply.result.missing = ("received only %d of %d messages"):format(seen, count) end
  return reply, why, failed
end

return M
