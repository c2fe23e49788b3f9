local uv <const> = require "luv"

--- Returns a command to which file permissions apply, even if the specs run as root.
---@param argv string[]
---@return string[]
return function(argv)
  if uv.getuid() ~= 0 then return argv end
  return { "setpriv", "--inh-caps=-all", "--bounding-set=-dac_override,-dac_read_search", table.unpack(argv) }
end
