-- Finds what is reachable from the state that a script's stop() returns: through tables, the upvalues of the script's
-- functions, and the variables of its tasks. The search never passes through the node, the library or the script's
-- globals, from which everything is reachable. A resource's class can name a `replaceable_field`, with handlers that a
-- later version may replace, such as HTTP routes. Those are searched separately.
--
-- An `__index` table without functions is data of the state. Any other metatable is a class, which typically reaches
-- all variables of its file, and would keep old subscriptions open beside the new ones. Classes are searched last, and
-- only for a warning.
--
-- The state may fill the Lua state's memory. So the search marks addresses in a bitmap, keeps its queue in small
-- blocks, and visits a large table in parts.

local core <const> = require "mycorrizal.core"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"

local OWNERSHIP_FIELDS <const> =
  { belongs_to = true, opened_by = true, handover = true, waiter = true, replaced = true, oldest_worker = true }
local HAS_IDENTITY <const> = { table = true, ["function"] = true, userdata = true }
local VALUES_PER_TURN <const> = 20000
local BLOCK_LENGTH <const> = 1024
local DEPTH_MAX <const> = 8
local METATABLES_MAX <const> = 4096 -- Each object of a large state can have its own.

local address <const>, rawget <const>, type <const> = core.address, rawget, type

-- No two objects start within the same 32 bytes.
local function locate_bit(value)
  local position <const> = address(value) >> 5
  return position >> 6, 1 << (position & 63)
end

local function is_marked(search, value)
  local index <const>, bit <const> = locate_bit(value)
  return (search.marks[index] or 0) & bit ~= 0
end

-- Returns whether the value was not marked before.
local function mark(search, value)
  local index <const>, bit <const> = locate_bit(value)
  local word <const> = search.marks[index] or 0
  search.marks[index] = word | bit
  return word & bit == 0
end

local function enqueue(search, item)
  local block = search.last_block
  if #block == BLOCK_LENGTH then
    block.next = {}
    block, search.last_block = block.next, block.next
  end
  block[#block + 1] = item
end

local function add(search, value)
  if HAS_IDENTITY[type(value)] and mark(search, value) then enqueue(search, value) end
end

local function is_task(value) return session_resources.is_resource(value) and rawget(value, "co") ~= nil end

local function is_script_function(search, fn)
  local path <const> = debug.getinfo(fn, "S").source:match "^@(.*)" or ""
  return path:find(search.version.path, 1, true) == 1 or (search.version.files or {})[path] ~= nil
end

-- A function of the library, such as an iterator, can stand for a resource.
local function add_upvalues(search, fn)
  local is_own <const> = is_script_function(search, fn)
  for i = 1, debug.getinfo(fn, "u").nups do
    local name <const>, value <const> = debug.getupvalue(fn, i)
    if is_own and name ~= "_ENV" or session_resources.is_resource(value) and not is_task(value) then
      add(search, value)
    end
  end
end

local function add_variables(search, running)
  for _, child in ipairs(running.children) do add(search, child) end
  for level = 0, math.huge do
    local frame <const> = debug.getinfo(running.co, level, "f")
    if not frame then return end
    if is_script_function(search, frame.func) then
      add(search, frame.func)
      for i = 1, math.huge do
        local name <const>, value <const> = debug.getlocal(running.co, level, i)
        if not name then break end
        add(search, value)
      end
    end
  end
end

local function holds_only_data(fields)
  for _, field in next, fields do
    if type(field) == "function" then return false end
  end
  return true
end

local function add_metatable(search, metatable)
  if search.metatables[metatable] then return end
  local fields <const> = rawget(metatable, "__index")
  if type(fields) == "table" and (is_marked(search, fields) or holds_only_data(fields)) then add(search, fields) end
  if search.metatable_count == METATABLES_MAX then return end
  search.metatables[metatable], search.metatable_count = true, search.metatable_count + 1
end

-- The rest of a large table: { table, last visited key }.
local Remainder <const> = {}

-- Nearly all of a large state passes through this loop. So it has mark() inline, and visits plain tables at once.
local function add_entries(search, container, after, depth, count)
  local marks <const> = search.marks
  local is_resource <const> = rawget(container, "belongs_to") ~= nil and session_resources.is_resource(container)
  if is_resource and depth > 0 then
    enqueue(search, container)
    return count
  end
  local metatable <const> = not is_resource and debug.getmetatable(container)
  if metatable then add_metatable(search, metatable) end
  local replaceable <const> = is_resource and search.replaceable and rawget(container, container.replaceable_field)
  if replaceable and mark(search, replaceable) then table.insert(search.replaceable, replaceable) end
  for key, item in next, container, after do
    local kind <const> = not (is_resource and OWNERSHIP_FIELDS[key]) and type(item)
    if HAS_IDENTITY[type(key)] then add(search, key) end
    if kind == "table" and depth < DEPTH_MAX then
      local position <const> = address(item) >> 5
      local word <const>, bit <const> = marks[position >> 6] or 0, 1 << (position & 63)
      marks[position >> 6] = word | bit
      if word & bit == 0 then count = add_entries(search, item, nil, depth + 1, count) end
    elseif HAS_IDENTITY[kind] then
      add(search, item)
    end
    count = count + 1
    if count >= BLOCK_LENGTH then
      enqueue(search, setmetatable({ container, key }, Remainder))
      break
    end
  end
  return count
end

-- Returns roughly how many values it has visited.
local function visit(search, value)
  if type(value) == "function" then
    add_upvalues(search, value)
  elseif type(value) ~= "table" then
    return 0
  elseif debug.getmetatable(value) == Remainder then
    -- A key that a callback has removed meanwhile is invalid, and the traversal then starts again.
    local ok <const>, count <const> = pcall(add_entries, search, value[1], value[2], 0, 0)
    return ok and count or add_entries(search, value[1], nil, 0, 0)
  elseif is_task(value) then
    add_variables(search, value)
  else
    return add_entries(search, value, nil, 0, 0)
  end
  return 10
end

-- Visits the keys of `roots`, and all that they reach.
local function visit_all(search, roots)
  local block, at, count = {}, 1, 0
  search.last_block = block
  for root in next, roots do add(search, root) end
  while block and block[at] do
    count, at = count + 2 + visit(search, block[at]), at + 1
    if at > BLOCK_LENGTH then block, at = block.next, 1 end
    if count >= VALUES_PER_TURN then
      count = 0
      task.yield()
    end
  end
end

--- Returns a function that tells whether an object is reachable, and one that extends the search to the classes that
--- it has met. Call both in a task.
---@param state any
---@param node myco.node
---@param version myco.module_version
---@param replaceable table[]? If given, it collects the replaceable fields, and the search skips them.
---@return fun(object: any): boolean
---@return fun()
return function(state, node, version, replaceable)
  local search <const> = {
    version = version, marks = {}, metatables = {}, metatable_count = 0, replaceable = replaceable,
  }
  mark(search, node)
  for _, shared in ipairs { node, package.loaded } do
    for _, value in next, shared do mark(search, value) end
  end
  visit_all(search, HAS_IDENTITY[type(state)] and { [state] = true } or {})
  return function(object) return is_marked(search, object) end, function()
    search.replaceable = nil
    while next(search.metatables) do
      local metatables <const> = search.metatables
      search.metatables = {}
      visit_all(search, metatables)
    end
  end
end
