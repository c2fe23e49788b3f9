-- The three functions of the module `system` that busted uses. The Windows port has no build of LuaSystem.

local loop <const> = require "mycorrizal.io.loop"
local uv <const> = require "luv"

return {
  gettime = function() return loop.wall_ms() / 1000 end,
  monotime = function() return loop.now_ms() / 1000 end,
  sleep = function(seconds) uv.sleep(math.floor(seconds * 1000)) end,
}
