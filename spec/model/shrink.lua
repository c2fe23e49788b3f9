-- Shrinks a failing program: removes ever smaller groups of lines for as long as the failure remains (delta debugging).

local M <const> = {}

local REPAIRS <const> = { stop = "start", crash = "start", cut = "heal", store = "store" }
local SETUP <const> = { cluster = true, septum = true, stream = true, processor = true }

-- Returns the lines that can be removed, as sets. A fault and its repair are removed together.
local function removable_units(program)
  local units <const>, awaited <const>, is_set_up = {}, {}, false
  for _, line in ipairs(program) do
    local unit <const> = awaited[line.verb]
    if unit then
      unit[line], awaited[line.verb] = true, nil
    elseif not SETUP[line.verb] and line.verb ~= "join" and (is_set_up or line.verb ~= "settle") then
      units[#units + 1] = { [line] = true }
      if REPAIRS[line.verb] then awaited[REPAIRS[line.verb]] = units[#units] end
    end
    is_set_up = is_set_up or line.verb == "settle"
  end
  return units
end

local function without(program, units, first, last)
  local removed <const>, rest <const> = {}, {}
  for index = first, math.min(last, #units) do
    for line in pairs(units[index]) do
      removed[line] = true
    end
  end
  for _, line in ipairs(program) do
    local is_idle_join <const> = line.verb == "join" and (rest[#rest].verb == "join" or rest[#rest].verb == "settle")
    if not removed[line] and not is_idle_join then rest[#rest + 1] = line end
  end
  return rest
end

-- A wait would time out once the line for which it waits is gone, and then be mistaken for the failure.
local function without_waits(program)
  local rest <const> = {}
  for _, line in ipairs(program) do
    if line.verb ~= "await" then rest[#rest + 1] = line end
  end
  return rest
end

--- Returns the shortest program that it finds for which `fails` returns true. It stops early if `has_time` returns
--- false.
function M.shrink(program, fails, has_time)
  local shortest = without_waits(program)
  if not fails(shortest) then return program end
  local size = #shortest // 2
  while size >= 1 and has_time() do
    local units = removable_units(shortest)
    local last = #units
    while last >= 1 and has_time() do
      local first <const> = math.max(last - size + 1, 1)
      local candidate <const> = without(shortest, units, first, last)
      if fails(candidate) then
        shortest, units = candidate, removable_units(candidate)
      end
      last = first - 1
    end
    size = math.min(size // 2, #units)
  end
  return shortest
end

return M
