-- Orders the statements that write a batch of change records. See sql_destination.lua.

local M <const> = {}

---@param a myco.workflow.tables.group
---@param b myco.workflow.tables.group
local function is_before(a, b)
  if a.row ~= b.row then return a.row < b.row end
  return a.number < b.number
end

-- Returns, for each table's adapter, the length of the longest chain of foreign keys that starts at that table.
local function foreign_key_depths(adapters)
  local by_id, depths = {}, {}
  for _, adapter in ipairs(adapters) do by_id[adapter.target.id or adapter] = adapter end
  local function foreign_key_depth(adapter)
    if depths[adapter] then return depths[adapter] end
    depths[adapter] = 0 -- This ends the recursion if tables refer to each other.
    local max_depth = 0
    for _, parent in ipairs(adapter.target.parents or {}) do
      if by_id[parent] then max_depth = math.max(max_depth, foreign_key_depth(by_id[parent]) + 1) end
    end
    depths[adapter] = max_depth
    return max_depth
  end
  for _, adapter in ipairs(adapters) do foreign_key_depth(adapter) end
  return depths
end

local OPERATION_ORDER <const> = { truncate = 1, delete = 2, move = 3, update = 4, put = 5 }

-- Returns a comparator for groups. Rows are deleted before the rows that they refer to, and inserted after them.
local function new_group_comparator(adapters)
  local depth_by_table = foreign_key_depths(adapters)
  ---@param a myco.workflow.tables.group
  ---@param b myco.workflow.tables.group
  return function(a, b)
    if a.stage ~= b.stage then return a.stage < b.stage end
    if a.what ~= b.what then return OPERATION_ORDER[a.what] < OPERATION_ORDER[b.what] end
    local depth_a, depth_b = depth_by_table[a.part] or 0, depth_by_table[b.part] or 0
    if depth_a ~= depth_b then return depth_a < depth_b == (OPERATION_ORDER[a.what] > OPERATION_ORDER.delete) end
    return a.number < b.number
  end
end

--- Sorts groups: in the order of their records if `in_order` is set, and otherwise so that foreign keys accept them.
---@param groups myco.workflow.tables.groups
---@param adapters myco.table_adapter[]
---@param in_order any
function M.sort(groups, adapters, in_order)
  table.sort(groups, in_order and is_before or new_group_comparator(adapters))
end

return M
