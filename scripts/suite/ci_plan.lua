-- Decides which long groups CI runs after the default tier, from the gates of the changed files (spec/gates.lua).

local groups <const> = require "scripts.suite.groups"

local M <const> = {}

--- No gate, including the default tier, may be listed with a longer duration.
M.GATE_MINUTES_MAX = 64
--- After the first gate, a group starts only if it is expected to end within this many minutes of the start of CI.
M.BUDGET_MINUTES = 64
--- CI stops whatever still runs at this time, and fails. The CI service itself stops the run at 90 minutes.
M.DEADLINE_MINUTES = 80

---@class suite.gate
---@field paths string Path prefixes, separated by white space. A file belongs to the gate with the longest prefix.
---@field groups string The long groups that CI runs after the default tier if one of those files has changed.

---@class suite.ci_host
---@field elapsed_minutes fun(): number The time since CI started.
---@field run fun(name: string) Runs a group.
---@field omit fun(name: string) Reports a group for which there is no time.

--- Returns the gate of a file.
---@param gates suite.gate[]
---@param path string
---@return suite.gate?
function M.gate_of(gates, path)
  local found, found_length = nil, 0
  for _, gate in ipairs(gates) do
    for prefix in gate.paths:gmatch "%S+" do
      if #prefix > found_length and path:sub(1, #prefix) == prefix then found, found_length = gate, #prefix end
    end
  end
  return found
end

--- Returns the listed duration of a gate, including the default tier.
---@param list suite.group[] The default tier, followed by the other groups.
---@param gate suite.gate
---@return number
function M.gate_minutes(list, gate)
  local minutes = list[1].minutes
  for name in gate.groups:gmatch "%S+" do minutes = minutes + groups.find(list, name).minutes end
  return minutes
end

--- Returns the long groups that the changes need: those of their gates, in the order of the gates, and then those
--- that contain a changed test.
---@param list suite.group[]
---@param gates suite.gate[]
---@param changed string[]
---@return suite.group[] needed
---@return integer first_gate_size The number of groups that belong to the first gate.
function M.needed(list, gates, changed)
  local needed <const>, is_needed <const>, is_touched <const>, first_gate_size = {}, {}, {}, nil
  local function add(group)
    if not is_needed[group] and not group.is_default then needed[#needed + 1], is_needed[group] = group, true end
  end
  for _, path in ipairs(changed) do is_touched[M.gate_of(gates, path) or path] = true end
  for _, gate in ipairs(gates) do
    if is_touched[gate] then
      for name in gate.groups:gmatch "%S+" do add(groups.find(list, name)) end
      first_gate_size = first_gate_size or #needed
    end
  end
  for _, path in ipairs(changed) do
    local c_test <const> = path:match "^runtime/test/[^/]*/test_([^/]*)%.c$"
    add(groups.owner(list, c_test and "c/" .. c_test or path))
  end
  return needed, first_gate_size or 0
end

--- Runs the default tier, the whole first gate, and then the other needed groups until one does not fit.
---@param list suite.group[]
---@param gates suite.gate[]
---@param changed string[] The paths that the submission changes.
---@param host suite.ci_host
function M.run(list, gates, changed, host)
  local started <const> = host.elapsed_minutes()
  host.run(list[1].name)
  -- If the default tier was slower than usual, the long groups will be too.
  local slowness <const> = math.max(1, (host.elapsed_minutes() - started) / list[1].minutes)
  local needed <const>, first_gate_size <const> = M.needed(list, gates, changed)
  local has_time = true
  for i, group in ipairs(needed) do
    local fits <const> = host.elapsed_minutes() + slowness * group.minutes <= M.BUDGET_MINUTES
    has_time = has_time and (i <= first_gate_size or fits)
    if has_time then
      host.run(group.name)
    else
      host.omit(group.name)
    end
  end
end

return M
