-- Logs a program's probable mistake once for each place in its code.

local call_site <const> = require "mycorrizal.util.call_site"
local core <const> = require "mycorrizal.core"

local WARNINGS_MAX <const> = 1000 -- Bounds the table of logged warnings, because reloaded code has new call sites.

local is_logged, count = {}, 0

---@param message string
return function(message)
  local line <const> = ("%s: %s"):format(call_site(), message)
  if is_logged[line] then return end
  if count >= WARNINGS_MAX then is_logged, count = {}, 0 end
  is_logged[line], count = true, count + 1
  core.report(line)
end
