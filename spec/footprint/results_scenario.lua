-- Runs a program, and returns the result of each line without IDs and times. The middle third of the program runs
-- under the condition that the settings name.

local clusters <const> = require "spec.footprint.cluster"
local probe <const> = require "spec.footprint.probe_api"
local program <const> = require "spec.footprint.program"
local programs <const> = require "spec.model.program"

local MEMORY_LIMIT <const> = 256 << 20
local RECOVERY_SECONDS <const>, SETTLE_SECONDS <const> = 30, 0.3

local VARYING_FIELDS <const> = { version = true, ttl = true, epoch = true, id = true, message = true, token = true }
-- The positions of versions in the lists that these verbs return.
local VERSION_POSITIONS <const> = { scan = 3, batch = 3, commit = 3, transact = 3 }
local UNORDERED_TYPES <const> = { hash = true, set = true }

-- Each condition begins with these lines. On a full disk, the write of the key `large` stays unsettled, because it
-- exceeds the space that the journal has preallocated.
local LARGE_WRITES <const> = {
  "put node=1 septum=edge key=large value=v0~600000", "pipeline node=1 commands=w+SET+large+r0~600000",
}
local FIRST_LINES <const> = [[
  0 0 septum node=1 name=edge spec=kind=durable+shards=1
  0 0 put node=1 septum=edge key=small value=v0
  0 0 condition is_active=1
  0 0 %s
  0 0 get node=1 septum=edge key=small
  0 0 get node=1 septum=edge key=large
  0 0 count node=1 septum=edge prefix=s
  0 0 scan node=1 septum=edge prefix=s
  0 0 scan node=1 septum=edge prefix=l
  0 0 get node=1 septum=redis0 key=s1
  0 0 pipeline node=1 commands=r+GET+s1;r+HGET+h1+f1
  0 0 pipeline node=1 commands=r+STRLEN+large
]]

local CONDITIONS <const> = {
  none = function() end,
  ["full disk"] = probe.set_disk_full,
  ["memory limit"] = function(is_active) -- Writes fail above 75 % of the limit, and the next threshold is at 85 %.
    collectgarbage()
    probe.set_ballast(is_active and MEMORY_LIMIT * 4 // 5 - clusters.memory() or 0)
    clusters.wait(RECOVERY_SECONDS)
  end,
}

local function with_condition(lines, settings)
  local position <const> = #lines // 3
  table.insert(lines, 2 * position, { id = 0, actor = 0, verb = "condition", args = {} })
  local first_lines <const> =
    programs.parse(FIRST_LINES:format(LARGE_WRITES[settings.modules and settings.seed % 2 + 1 or 1]))
  for i = #first_lines, 1, -1 do
    if settings.modules or first_lines[i].verb ~= "pipeline" then table.insert(lines, position, first_lines[i]) end
  end
  return lines
end

local function comparable_items(line, items)
  local position <const>, rows <const> = VERSION_POSITIONS[line.verb], programs.split(items, ",")
  for i, row in ipairs(position and rows or {}) do
    local fields <const> = programs.split(row, ":")
    if fields[position] then fields[position] = "" end
    rows[i] = table.concat(fields, ":")
  end
  if line.verb == "elements" and UNORDERED_TYPES[line.args.type] then table.sort(rows) end
  return table.concat(rows, ",")
end

-- Lists of services follow the order of the nodes' IDs.
local function in_any_order(json)
  local objects <const> = {}
  for object in json:gmatch "%b{}" do objects[#objects + 1] = object end
  table.sort(objects)
  return #objects > 0 and table.concat(objects) or json
end

local function without_ids_and_times(line, fields)
  return (fields:gsub(" ([%w_]+)=(%S*)", function(name, value)
    if VARYING_FIELDS[name] then return "" end
    if name == "json" then value = in_any_order(value):gsub('("version"%%3A)%d+', "%1") end
    if name == "items" then value = comparable_items(line, value) end
    return (" %s=%s"):format(name, value:gsub("%f[%w]" .. ("%x"):rep(12) .. "[%x-]*", "ID"))
  end))
end

return function(settings)
  local lines <const> = with_condition(program.generate(settings), settings)
  local steps <const>, events <const>, fields = {}, {}, nil
  settings.memory = MEMORY_LIMIT
  local driver <const> = program.new_driver(clusters.open(settings), SETTLE_SECONDS, function(row)
    local kind <const>, rest <const> = row:match "^%d+ (%a+) %S+(.*)"
    if kind == "return" then fields = rest end
    -- A watch of services polls, so it can miss a brief state. The verb `await` shows that it reports a lasting one.
    if kind == "event" and not rest:find " kind=services" then events[without_ids_and_times({}, rest)] = true end
  end)
  function driver.verbs.condition(args)
    CONDITIONS[settings.condition](args.is_active ~= nil)
    if not args.is_active then clusters.wait(RECOVERY_SECONDS) end
    return {}
  end
  for i, line in ipairs(lines) do
    driver:call_counted(line)
    if settings.plant == "other_code" and line.verb == "get" then fields = fields:gsub("ENOTFOUND", "EINVAL") end
    steps[i] = { call = programs.format_line(line), result = without_ids_and_times(line, fields) }
  end
  local sorted <const> = {} -- The times of events, their order among handles and their repetitions are not defined.
  for event in pairs(events) do sorted[#sorted + 1] = event end
  table.sort(sorted)
  for i = 1, #sorted + 1 do steps[#steps + 1] = { call = "events", result = sorted[i] or " none" } end
  return steps
end
