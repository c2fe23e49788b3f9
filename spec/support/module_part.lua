-- Loads one file of the control module, such as "control.reverse_proxy", without starting a node.

---@param name string
---@return any
local function require_part(name)
  if not name:find "^control%." then return require(name) end
  local env <const> = setmetatable({ require = require_part }, { __index = _G })
  return assert(loadfile(("modules/%s.lua"):format((name:gsub("%.", "/"))), "t", env))()
end

return require_part
