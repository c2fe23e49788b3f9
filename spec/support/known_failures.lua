-- Reads spec/known_failures.txt, the list of faults that the checkers tolerate until they are fixed.
local known_failures = {}

local LIST = debug.getinfo(1, "S").source:match "^@(.-)support/[^/]*$" .. "known_failures.txt"

--- Returns the known failures of a checker, as a map from name to description.
---@param checker string
---@return table<string, string>
function known_failures.of(checker)
  local found = {}
  for line in io.lines(LIST) do
    if line:find "^[^#]" then
      local owner, name, description = line:match "^([%w-]+)/([%w-]+): (.+)$"
      if not owner then error(("%s: expected `CHECKER/NAME: description`, but found: %s"):format(LIST, line), 0) end
      if owner == checker then found[name] = description end
    end
  end
  return found
end

return known_failures
