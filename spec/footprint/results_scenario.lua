-- Runs a program, and returns the result of each line without IDs and times. The middle third of the program runs
-- under the condition that the settings name.

local clusters <const> = require "spec.footprint.cluster"
local probe <const> = require "spec.footprint.probe_api"
local program <const> = require "spec.footprint.program"
local programs <const> = require "spec.model.program"

local MEMORY_LIMIT <const> = 256 << 20
local LAST_WRITE_BYTES <const> = 400000 -- More than the journal preallocates.
local RECOVERY_SECONDS <const>, SETTLE_SECONDS <const> = 30, 0.3

local VARYING_FIELDS <const> = { version = true, ttl = true, epoch = true, id = true, message = true, token = true }
-- The positions of versions in the lists that these verbs return.
local VERSION_POSITIONS <const> = { scan = 3, batch = 3, commit = 3, transact = 3 }
local UNORDERED_TYPES <const> = { hash = true, set = true }

local function incompressible(size)
  local random <const>, words <const> = program.random(1), {}
  for i = 1, size // 3 do words[i] = ("I3"):pack(random(1 << 24) - 1) end
  return table.concat(words)
end

local CONDITIONS <const> = {
  none = { begin = function() end, finish = function() end },

  -- The write that meets the full disk stays unsettled. Its key is none of the program's.
  ["full disk"] = {
    begin = function(driver, seed)
      local value <const>, septum <const> = incompressible(LAST_WRITE_BYTES), assert(driver.nodes[1].mycel:septum "d1")
      local client <const> = seed % 2 == 0 and driver.clients[1]
      probe.set_disk_full(true)
      assert(client and client:ask("SET", "filler", value):find "^%-" or not client and not septum:put("filler", value))
      clusters.wait(RECOVERY_SECONDS)
    end,
    finish = function() probe.set_disk_full(false) end,
  },

  -- Writes fail above 75 % of the limit, and the next threshold is at 85 %.
  ["memory limit"] = {
    begin = function()
      collectgarbage()
      clusters.wait(RECOVERY_SECONDS)
      probe.set_ballast(MEMORY_LIMIT * 4 // 5 - clusters.memory())
      clusters.wait(RECOVERY_SECONDS)
    end,
    finish = function() probe.set_ballast(0) end,
  },
}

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
    if name == "json" then value = in_any_order(value) end
    if name == "items" then value = comparable_items(line, value) end
    return (" %s=%s"):format(name, value:gsub("%f[%w]" .. ("%x"):rep(12) .. "[%x-]*", "ID"))
  end))
end

return function(settings)
  local condition <const>, lines <const> = CONDITIONS[settings.condition], program.generate(settings)
  local steps <const>, events <const>, fields = {}, {}, nil
  settings.memory = MEMORY_LIMIT
  local driver <const> = program.new_driver(clusters.open(settings), SETTLE_SECONDS, function(row)
    local kind <const>, rest <const> = row:match "^%d+ (%a+) %S+(.*)"
    if kind == "return" then fields = rest end
    if kind == "event" then events[without_ids_and_times({}, rest)] = true end
  end)
  for i, line in ipairs(lines) do
    if i == #lines // 3 then condition.begin(driver, settings.seed) end
    if i == #lines * 2 // 3 then
      condition.finish()
      clusters.wait(RECOVERY_SECONDS)
    end
    driver:call_counted(line)
    if settings.plant == "other_code" then fields = fields:gsub("ENOTFOUND", "EINVAL") end
    steps[i] = { call = programs.format_line(line), result = without_ids_and_times(line, fields) }
  end
  local sorted <const> = {} -- The times of events, their order among handles and their repetitions are not defined.
  for event in pairs(events) do sorted[#sorted + 1] = event end
  table.sort(sorted)
  for i = 1, #sorted + 1 do steps[#steps + 1] = { call = "events", result = sorted[i] or " none" } end
  return steps
end
