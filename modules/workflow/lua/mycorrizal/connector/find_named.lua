-- Finds a column, an index or another item by its name.

--- Returns the first item of a list whose field `name` has this value.
---@generic T
---@param list T[]
---@param name string?
---@return T?
return function(list, name)
  for _, item in ipairs(list) do
    if item.name == name then return item end
  end
end
