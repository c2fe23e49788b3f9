-- The part of scripts/bench/cost that varies the size of the payload. It fails if an operation spends as many
-- instructions on each byte as Lua code or a pattern with a callback would.
--
-- The steps of payload.txt can contain these placeholders:
--
--     $p    the payload: once text that needs escaping, and once binary data
--     $l    the same payload, as a Lua expression
--     $t    a payload of letters, for interfaces whose steps are words

local interfaces <const> = require "interfaces"
local nodes <const> = require "node"
local tables <const> = require "tables"

local SMALL_BYTES <const>, LARGE_BYTES <const> = 1024, 64 * 1024
-- A Lua loop over the bytes takes 300 instructions for each, and a callback of string.gsub() takes 1,000.
local INSTRUCTIONS_PER_BYTE_MAX <const> = 150
local SAMPLES_MAX <const> = 3
local UNITS <const> = { text = 'a"\\\1<é,', binary = "\xff\x01\x80abc\xfe\x7f" }

local function measure(node, interface, row, unit, size)
  local count <const> = size // #unit
  local values <const> = { p = unit:rep(count), t = ("x"):rep(size), l = "payload" }
  node:lua(("payload = (%q):rep(%d)"):format(unit, count))
  local connection <close> = interface.connect and interface.connect(node)
  local function run(steps)
    for _, step in ipairs(steps) do interface.run(node, step:gsub("%$(%l)", values), connection) end
  end
  run(row.setup)
  return node:measure(function() run(row.steps) end).instructions
end

-- Background work and first calls can only add to a sample, so a high result is measured again.
local function cost_per_byte(node, interface, row, unit)
  local small, lowest = math.huge, math.huge
  for _ = 1, SAMPLES_MAX do small = math.min(small, measure(node, interface, row, unit, SMALL_BYTES)) end
  for _ = 1, SAMPLES_MAX do
    lowest = math.min(lowest, (measure(node, interface, row, unit, LARGE_BYTES) - small) / (LARGE_BYTES - SMALL_BYTES))
    if lowest <= INSTRUCTIONS_PER_BYTE_MAX then break end
  end
  return lowest
end

---@param report cost.report
---@param wanted string
return function(report, wanted)
  local node <close> = nodes.start(100)
  node:connect()
  interfaces.fill(node)
  node:instrument()
  for _, row in ipairs(tables.read "payload") do
    local first <const> = row.setup[1] and row.setup or row.steps
    local interface_name <const>, step <const> = first[1]:match "^(%l+) (.*)"
    first[1] = step
    local interface <const> = interfaces[interface_name]
    local name <const> = (interface.name(row.steps[1]) or "Lua") .. row.variant
    for _, kind in ipairs(step:find "%$t" and { "text" } or { "text", "binary" }) do
      if name:find(wanted, 1, true) then
        local cost <const> = cost_per_byte(node, interface, row, UNITS[kind])
        report(cost <= INSTRUCTIONS_PER_BYTE_MAX, "%s, with %s data: %.0f instructions per byte", name, kind, cost)
      end
    end
  end
end
