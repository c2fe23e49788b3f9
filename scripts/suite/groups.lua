-- Assigns jobs to the long groups of spec/groups.lua, and chooses the groups that CI runs.

local M <const> = {}

---@class suite.group
---@field name string
---@field minutes number The approximate duration on two cores, after scripts/test has run.
---@field about string
---@field covers string Path prefixes, separated by white space. CI prefers the group if a file below one has changed.
---@field tests string? Names of jobs, separated by white space. `*` matches any characters.
---@field setup string? A shell command that installs what the group needs.
---@field commands suite.command[]? The jobs that exist only in this group.

---@class suite.command
---@field [1] string A shell command.
---@field tap boolean? Whether the command prints TAP.
---@field report string? A Lua pattern for the final report of a benchmark.
---@field root boolean? Whether the command is skipped for other users.
---@field background boolean? Whether the result is independent of timing.

---@param glob string
---@return string
local function to_pattern(glob) return "^" .. glob:gsub("%p", "%%%0"):gsub("%%%*", ".*") .. "$" end

--- Sets the field `group` of each long job. An exact name takes precedence over a pattern, and the group "default"
--- retains jobs in the default tier. Raises an error if a name matches nothing, or if a job is in two groups.
---@param groups suite.group[]
---@param jobs suite.job[]
function M.assign(groups, jobs)
  local exact <const>, matched <const> = {}, {}
  for _, group in ipairs(groups) do
    for glob in (group.tests or ""):gmatch "%S+" do
      local owners <const>, pattern <const>, is_used = glob:find "%*" and matched or exact, to_pattern(glob), false
      for _, job in ipairs(jobs) do
        if job.name:find(pattern) then
          if owners[job] then
            error(("spec/groups.lua lists %s twice, in %s and in %s"):format(job.name, owners[job], group.name), 0)
          end
          owners[job], is_used = group.name, true
        end
      end
      if not is_used then error(("spec/groups.lua lists %s, but no such test exists"):format(glob), 0) end
    end
  end
  for _, job in ipairs(jobs) do
    local name <const> = exact[job] or matched[job]
    if name and name ~= "default" then job.group = name end
  end
end

---@param group suite.group
---@param path string
---@return boolean
local function covers(group, path)
  for prefix in group.covers:gmatch "%S+" do
    if path:sub(1, #prefix) == prefix then return true end
  end
  for glob in (group.tests or ""):gmatch "%S+" do
    if path:find(to_pattern(glob)) then return true end
  end
  return false
end

--- Returns the names of the groups that fit in a time budget. Groups that cover a changed file come first, beginning
--- with the first of the list. The seed rotates the order of all others, so that every group runs eventually.
---@param groups suite.group[]
---@param changed string[] paths
---@param minutes number
---@param seed integer
---@return string[]
function M.choose(groups, changed, minutes, seed)
  local related <const>, others <const>, chosen <const> = {}, {}, {}
  for i = 1, #groups do
    local group <const> = groups[i == 1 and 1 or 2 + (i + seed) % (#groups - 1)]
    local list = others
    for _, path in ipairs(changed) do
      if covers(group, path) then list = related end
    end
    list[#list + 1] = group
  end
  for _, group in ipairs(table.move(others, 1, #others, #related + 1, related)) do
    if group.minutes <= minutes then chosen[#chosen + 1], minutes = group.name, minutes - group.minutes end
  end
  return chosen
end

return M
