-- Resolves the source's option `topic`, in which `*` matches any characters.

local patterns <const> = require "mycorrizal.connector.table_patterns"
local positions <const> = require "connectors.kafka.positions"

local M <const> = {}

local function matches(pattern, name)
  local is_internal <const> = name:find "^__" or name == positions.OPTION.default
  return not is_internal and patterns.matches(pattern, { schema = "", table = name, is_default = true })
end

--- Appends the topics that the entries name, unless the list already has them.
---@param list string[]
---@param entries string[]
---@param client connectors.kafka.client
---@return true?
---@return string? message
---@return string? code
function M.add(list, entries, client)
  local known <const>, all = {}, nil
  for _, name in ipairs(list) do known[name] = true end
  for _, entry in ipairs(entries) do
    local is_pattern <const> = patterns.is_pattern(entry)
    if is_pattern and not all then
      local message, code
      all, message, code = client:ask "topics"
      if not all then return nil, message, code end
    end
    for _, name in ipairs(is_pattern and all or { entry }) do
      if not known[name] and (not is_pattern or matches(entry, name)) then list[#list + 1], known[name] = name, true end
    end
  end
  if list[1] then return true end
  return nil, ("no topic matches %s"):format(table.concat(entries, ", ")), "ENOTFOUND"
end

return M
