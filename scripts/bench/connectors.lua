-- See scripts/bench/connectors. A way has a name, that of the other tool, and a function that gives a count and two
-- functions, ours and theirs, and perhaps one that ends it all. Each of the two moves so many records, and says how
-- long that took, and how much of the processor at all but the senders.

package.path = "./?.lua;" .. package.path

local kit <const> = require "scripts.bench.connectors_kit"

io.stdout:setvbuf "line"

local ways <const> = {}
for _, name in ipairs { "senders", "servers", "files" } do
  for _, way in ipairs(require("scripts.bench.connectors_" .. name)) do ways[#ways + 1] = way end
end

local function middle(rounds, field)
  table.sort(rounds, function(a, b) return a[field] < b[field] end)
  return rounds[(#rounds + 1) // 2][field]
end

local function show(name, count, rounds)
  print(("  %-18s %9.0f records/s %11.0f in a second of processor time"):format(
    name, count / middle(rounds, "seconds"), count / math.max(middle(rounds, "processor"), 0.01)))
end

local rounds <const>, wanted <const> = math.tointeger(tonumber((...))), {}
for _, name in ipairs { select(2, ...) } do wanted[name] = true end
for _, way in ipairs(ways) do
  local name <const>, tool <const> = way[1], way[2]
  if not next(wanted) or wanted[name] or wanted[name:match "^[%w-]+"] then
    local count <const>, ours <const>, theirs <const>, finish <const> = way[3]()
    local took <const> = { ours = {}, theirs = {} }
    for i = 1, rounds do took.ours[i], took.theirs[i] = ours(), theirs() end
    print(("%s: %d records"):format(name, count))
    show("mycorrizal", count, took.ours)
    show(tool, count, took.theirs)
    if finish then finish() end
  end
end
kit.remove_all()
return 0
