-- Builds the option string of a septum or stream, such as "kind=durable shards=4 ttl=30d".

local M <const> = {}

--- Converts a table of options to an option string. A string or nil is returned unchanged.
---@param options table|string?
---@return string?
function M.of(options)
  if options == nil or type(options) == "string" then return options end
  local assignments = {}
  for name, option_value in pairs(options) do
    if type(option_value) == "table" then error(("the septum option %s must not be a table"):format(name), 4) end
    local integer <const> = math.type(option_value) and math.tointeger(option_value) -- 2^30 is a float.
    assignments[#assignments + 1] = ("%s=%s"):format(name, integer or option_value)
  end
  table.sort(assignments)
  return table.concat(assignments, " ")
end

return M
