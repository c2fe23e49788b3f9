-- The metrics, from MYCO_METRICS and from the output of the metrics module.

local pages <const> = require "scripts.manual.page"
local source <const> = require "scripts.manual.source"

local HEADER <const> = "runtime/base/metric.h"
local EXPOSITION <const> = "modules/metrics/exposition.lua"
local INTRODUCTION <const> = [[
The [`metrics` module](../modules.md) serves all of these metrics at `/metrics`, in the Prometheus text format.
Each node reports its own values. A *septum* is a key-value bucket, and *hyphae* are its shards.
]]

-- Input with one object of each kind, because the module omits a metric that has no samples.
local FACTS <const> = {
  metrics = {},
  status = { name = "", cluster = "", id = "", version = "", uptime_ms = 0 },
  lua_bytes = 0,
  resident_bytes = 0,
  leaders = { { subsystem = "", epoch = 0 } },
  septa = { { name = "", kind = "durable", replicas = 0 } },
  hyphae = {},
  health = { unavailable = {} },
  workflows = { {
    name = "", records = 0, written = 0, failed = 0, lag = 0, buffer = { used = 0, limit = 0, lost = 0 },
    steps = { { name = "", role = "", received = 0, sent = 0, failed = 0, took_ms = 0 } },
  } },
  spans = { sent = 0, waiting = 0, dropped = { full = 0, refused = 0, late = 0 } },
  server = { connections = 0, refused = 0, answered = { [200] = 0 } },
}

local function module_rows(page)
  local output, rows = dofile(EXPOSITION).text(FACTS), {}
  for name, help, kind, sample in output:gmatch("# HELP (%S+) ([^\n]*)\n# TYPE %S+ (%S+)\n([^\n]*)") do
    local labels <const> = {}
    for label in sample:gmatch('([%w_]+)="') do labels[#labels + 1] = pages.code(label) end
    rows[#rows + 1] = { pages.code(name), kind, table.concat(labels, ", "), page:entry(name, help) }
  end
  for prefix in source.read(EXPOSITION):gmatch('write_family%(out, %(?"([%w_]+)') do
    if not output:find("# HELP " .. prefix, 1, true) then
      page:problem("%s has no entry; add a sample to FACTS in scripts/manual/pages/metrics.lua", prefix)
    end
  end
  return rows
end

---@return manual.page
return function()
  local page <const> = pages.new("Metrics", HEADER .. " and " .. EXPOSITION, INTRODUCTION)
  local rows <const> = {}
  for i, entry in ipairs(source.macro_entries(HEADER, "MYCO_METRICS")) do
    rows[i] = { pages.code(entry[2]), entry[3]:lower(), page:entry(entry[2], entry[4]) }
  end
  table.sort(rows, function(a, b) return a[1] < b[1] end)
  page:heading(2, "Core metrics")
  page:add("These metrics have no labels. `pulse metrics` and `myco_inspect()` report them without the module.")
  page:table({ "Metric", "Type", "Description" }, rows)
  page:heading(2, "Metrics that the module adds")
  page:table({ "Metric", "Type", "Labels", "Description" }, module_rows(page))
  return page
end
