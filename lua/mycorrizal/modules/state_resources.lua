-- Finds the resources that are reachable from the state that a script's stop() returns: through tables, the upvalues
-- of the script's functions, and the variables of its tasks. The search never passes through the node, the library or
-- the script's globals, from which everything is reachable.

local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"

local OWNERSHIP_FIELDS <const> = { belongs_to = true, opened_by = true, handover = true }
local VALUES_PER_TURN <const> = 20000

local function is_task(value) return session_resources.is_resource(value) and rawget(value, "co") ~= nil end

local function is_script_function(search, fn)
  return debug.getinfo(fn, "S").source:find("@" .. search.path, 1, true) == 1
end

local function add(search, value)
  search.count = search.count + 1
  if search.seen[value] or type(value) ~= "table" and type(value) ~= "function" then return end
  search.seen[value], search.pending[#search.pending + 1] = true, value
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

local function add_contents(search, value)
  if type(value) == "function" then return add_upvalues(search, value) end
  if is_task(value) then return add_variables(search, value) end
  local is_resource <const> = session_resources.is_resource(value)
  for key, item in next, value do
    add(search, key)
    if not (is_resource and OWNERSHIP_FIELDS[key]) then add(search, item) end
  end
end

--- Returns a set that includes the reachable resources. Call it in a task.
---@param state any
---@param node myco.node
---@param path string The start of the paths of the script's files.
---@return table<any, true>
return function(state, node, path)
  local search <const> = { path = path, seen = { [node] = true }, pending = {}, count = 0 }
  for _, shared in ipairs { node, package.loaded } do
    for _, value in next, shared do search.seen[value] = true end
  end
  add(search, state)
  while search.pending[1] do
    add_contents(search, table.remove(search.pending))
    if search.count >= VALUES_PER_TURN then
      search.count = 0
      task.yield()
    end
  end
  return search.seen
end
