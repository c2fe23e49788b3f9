-- Checks that a build leaves nothing after a deletion, and that its memory and writes follow the data.

local known_failures <const> = require("spec.support.known_failures").of "footprint"

local M <const> = {}

local STEPS <const>, VALUE_SIZE <const> = 150, 100000
-- By default, glibc retains up to 64 MiB of freed memory in each thread. docs/memory.md recommends this value.
local TRIM_THRESHOLD <const> = 2 << 20

---@alias footprint.report fun(is_ok: boolean, text: string)

--- Returns the findings of one seed, each with a `name` and a `text`, and a description of the run.
--- Even seeds delete the containers too, and every third seed has three nodes.
---@param subject footprint.subject
---@param seed integer
---@param steps integer?
---@return { name: string, text: string }[]
---@return string
function M.find(subject, seed, steps)
  local settings <const> = {
    seed = seed, steps = steps or STEPS, value_size = VALUE_SIZE, has_store = true, deletes_containers = seed % 2 == 0,
    nodes = seed % 3 == 0 and 3 or 1, modules = subject:has_module "redis" and { "redis" } or nil,
    trim_threshold = TRIM_THRESHOLD,
  }
  local result <const> = subject:run("leftovers_scenario", settings)
  local shares <const> = {}
  for name, percent in pairs(result.figures) do shares[#shares + 1] = ("%s %d"):format(name, percent) end
  table.sort(shares)
  return result.findings, ("%d MB on %s, deleting the %s; %% of each bound: %s"):format(result.supplied // 1000000,
    settings.nodes == 1 and "one node" or "three nodes", settings.deletes_containers and "containers" or "items",
    table.concat(shares, ", "))
end

---@param subject footprint.subject
---@param seeds integer[]
---@param report footprint.report
function M.check(subject, seeds, report)
  for _, seed in ipairs(seeds) do
    local findings <const>, description <const> = M.find(subject, seed)
    local lines <const> = { ("seed %d: %s"):format(seed, description) }
    for _, finding in ipairs(findings) do
      if not known_failures[finding.name] then lines[#lines + 1] = ("%s: %s"):format(finding.name, finding.text) end
    end
    report(#lines == 1, table.concat(lines, "\n"))
  end
end

return M
