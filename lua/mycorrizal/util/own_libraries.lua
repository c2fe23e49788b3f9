-- Gives a script or session its own copies of the standard libraries, so that replacing or removing a function affects
-- no other code. A new name is added to the shared library, where a method call such as ("a "):trim() finds it.

local metatables <const>, standard_names <const> = {}, {}

for _, name in ipairs { "coroutine", "debug", "io", "math", "string", "table", "utf8" } do
  local shared <const>, is_standard <const> = _G[name], {}
  for key in pairs(shared) do is_standard[key] = true end
  standard_names[name] = is_standard
  metatables[name] = {
    __index = function(_, key) if not is_standard[key] then return shared[key] end end,
    __newindex = function(own, key, value) rawset(is_standard[key] and own or shared, key, value) end,
  }
end

--- Replaces each standard library in an environment with a copy.
---@param env table
return function(env)
  for name, is_standard in pairs(standard_names) do
    local shared <const>, own <const> = env[name], {}
    if shared then
      for key in pairs(is_standard) do own[key] = shared[key] end
      env[name] = setmetatable(own, metatables[name])
    end
  end
end
