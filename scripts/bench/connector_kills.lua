-- See scripts/bench/connector-kills.

package.path = "./?.lua;" .. package.path

local kill_way <const> = require "spec.support.crash_scenario"

io.stdout:setvbuf("line")

local function run(name, kills)
  local way = require("spec.support.crash_scenarios." .. name)
  local why_not = way.why_not and way.why_not()
  if why_not then error(why_not, 0) end
  local wanted, found, deaths = way.run(math.max(1, math.ceil(kills / way.kills)))
  local places, all = {}, 0
  for place, count in pairs(deaths) do
    places[#places + 1] = ("%s %d"):format(place, count)
    all = all + count
  end
  table.sort(places)
  print(("%s: died %d times (%s)"):format(name, all, table.concat(places, ", ")))
  print(("  records, different ones, checksum: %s%s"):format(found, found == wanted and ", as it must be" or
    ": WRONG, it must be " .. wanted))
  return found == wanted
end

local kills, names = math.tointeger(tonumber((...))), { select(2, ...) }
if not kills then
  io.stderr:write("connector-kills: the first word is how often each dies\n")
  return 2
end
if #names == 0 then names = kill_way.names() end
local status = 0
for _, name in ipairs(names) do
  if not run(name, kills) then status = 1 end
end
return status
