--- Returns the keys of a table in ascending order. nil counts as an empty table.
---@param map table?
---@return any[]
return function(map)
  local keys <const> = {}
  for key in pairs(map or {}) do keys[#keys + 1] = key end
  table.sort(keys)
  return keys
end
