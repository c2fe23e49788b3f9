-- Decides which long groups CI runs after the default tier. Each decision uses the time that has really elapsed.

local groups <const> = require "scripts.suite.groups"

local M <const> = {}

--- An optional group starts only if it is expected to end within this many minutes of the start of CI.
M.BUDGET_MINUTES = 64
--- CI stops whatever still runs at this time, and fails. The CI service itself stops the run at 90 minutes.
M.DEADLINE_MINUTES = 80
-- A group starts only if it would meet the deadline even if it took this many times as long as expected.
local SAFETY_FACTOR <const> = 1.4

---@class suite.ci_host
---@field elapsed_minutes fun(): number The time since CI started.
---@field run fun(name: string) Runs a group.
---@field omit fun(name: string, is_required: boolean) Reports a group for which there is no time.

-- Returns the groups that the changes require, the others that cover a change, and the rest. The seed rotates the
-- order of the optional groups, so that each of them comes first for some commits.
local function by_priority(list, changed, seed)
  local required <const>, related <const>, others <const> = {}, {}, {}
  for _, group in ipairs(list) do
    local is_required <const> = groups.has_prefix(changed, group.required_by or "")
    table.insert(is_required and required or groups.covers(group, changed) and related or others, group)
  end
  local function rotate(part)
    local rotated <const> = {}
    for i = 1, #part do rotated[i] = part[1 + (i + seed) % #part] end
    return rotated
  end
  return required, rotate(related), rotate(others)
end

--- Runs the default tier, and then the long groups for which there is time.
---@param list suite.group[] The default tier, followed by the long groups.
---@param changed string[] The paths that the submission changes.
---@param seed integer
---@param host suite.ci_host
function M.run(list, changed, seed, host)
  local started <const> = host.elapsed_minutes()
  host.run(list[1].name)
  -- If the default tier was slower than usual, the long groups will be too.
  local slowness <const> = math.max(1, (host.elapsed_minutes() - started) / list[1].minutes)
  for priority, part in ipairs { by_priority({ table.unpack(list, 2) }, changed, seed) } do
    for _, group in ipairs(part) do
      local elapsed <const>, expected <const> = host.elapsed_minutes(), slowness * group.minutes
      local is_required <const> = priority == 1
      local is_safe <const> = elapsed + SAFETY_FACTOR * expected <= M.DEADLINE_MINUTES
      if is_safe and (is_required or elapsed + expected <= M.BUDGET_MINUTES) then
        host.run(group.name)
      else
        host.omit(group.name, is_required)
      end
    end
  end
end

return M
