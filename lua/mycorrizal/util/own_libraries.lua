-- Gives a script or session its own copies of the standard libraries, so that replacing or removing a function, or
-- seeding the random numbers, affects no other code. A new name is added to the shared library, where a method call
-- such as ("a "):trim() finds it.

local core <const> = require "mycorrizal.core"

local standard_names <const> = {}

for _, name in ipairs { "coroutine", "debug", "io", "math", "string", "table", "utf8" } do
  standard_names[name] = {}
  for key in pairs(_G[name]) do standard_names[name][key] = true end
end

local function copy_library(name, source, undo)
  local shared <const>, is_standard <const>, own <const> = _G[name], standard_names[name], {}
  for key in pairs(is_standard) do own[key] = source[key] end
  return setmetatable(own, {
    __index = function(_, key) if not is_standard[key] then return shared[key] end end,
    __newindex = function(_, key, value)
      if is_standard[key] then
        rawset(own, key, value)
        return
      end
      local id <const>, before <const> = ("%s.%s"):format(name, key), shared[key]
      undo[id], shared[key] = undo[id] or function() shared[key] = before end, value
    end,
  })
end

--- Replaces each standard library in an environment with a copy.
---@param env table
---@return fun() restore Undoes the additions to the shared libraries.
return function(env)
  local undo <const>, own_math <const> = {}, core.open_math()
  for name in pairs(standard_names) do env[name] = env[name] and copy_library(name, env[name], undo) end
  own_math.randomseed(math.random(0), math.random(0))
  env.math.random, env.math.randomseed = own_math.random, own_math.randomseed
  return function()
    for _, restore in pairs(undo) do restore() end
  end
end
