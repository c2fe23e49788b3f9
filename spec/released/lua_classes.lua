-- Finds the classes of a loaded Lua module, without creating objects: a function that returns an object has the
-- object's metatable as an upvalue.

local M <const> = {}

--- Returns the table that holds the methods of a class, or nil if the value is not a class.
---@param value table
---@return table?
function M.methods_of(value)
  local index <const> = rawget(value, "__index")
  if type(index) == "table" then return index end
  return index and (rawget(value, "__methods") or value)
end

--- Returns the method tables of the classes that a module's functions use, directly or through its other functions.
---@param module any
---@param loaded table<string, any> All loaded modules. The search does not enter the others.
---@return table[]
function M.of(module, loaded)
  local classes <const>, is_seen <const> = {}, { [_G] = true, [loaded] = true }
  for _, other in pairs(loaded) do is_seen[other] = other ~= module end
  local function visit(value)
    if type(value) ~= "function" and type(value) ~= "table" or is_seen[value] then return end
    is_seen[value] = true
    if type(value) == "function" then
      for i = 1, debug.getinfo(value, "u").nups do visit((select(2, debug.getupvalue(value, i)))) end
      return
    end
    classes[#classes + 1] = M.methods_of(value)
    for _, member in next, value do visit(member) end
  end
  visit(module)
  return classes
end

return M
