-- Assigns jobs to the groups of spec/groups.lua.

local M <const> = {}

---@class suite.group
---@field name string
---@field minutes number? The duration on two cores of a new machine that has run only the default tier. It includes
--- the group's own setup and builds. The first group has that of the default tier, with a compiler cache.
---@field is_estimated boolean? Whether `minutes` has not been measured in that way.
---@field about string
---@field is_default boolean? Whether the group is a part of the default tier.
---@field is_gate_only boolean? Whether `scripts/test --all` omits the group, because it does not test the product.
---@field includes string? Groups whose tests this one runs too. Its pass is recorded for them as well.
---@field reads string? Prefixes of the further inputs of the group. inputs.lua explains which it has without them.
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

--- Returns the group with this name, or raises an error.
---@param groups suite.group[]
---@param name string
---@return suite.group
function M.find(groups, name)
  for _, group in ipairs(groups) do
    if group.name == name then return group end
  end
  error(("there is no group '%s'; scripts/test --list lists them"):format(name), 0)
end

--- Returns the group of a job. An exact name takes precedence over a pattern, and a longer pattern over a shorter one.
--- A job that no group lists belongs to the first group. Raises an error if two groups list the job in the same way.
---@param groups suite.group[]
---@param name string
---@return suite.group
function M.owner(groups, name)
  local owner, owner_rank = groups[1], 0
  for _, group in ipairs(groups) do
    for glob in (group.tests or ""):gmatch "%S+" do
      local rank <const> = glob == name and math.huge or glob:find "%*" and name:find(to_pattern(glob)) and #glob
      if rank == owner_rank then
        error(("spec/groups.lua lists %s twice, in %s and in %s"):format(name, owner.name, group.name), 0)
      end
      if rank and rank > owner_rank then owner, owner_rank = group, rank end
    end
  end
  return owner
end

--- Sets the field `group` of each job that has none. Raises an error if a group lists a job that does not exist.
---@param groups suite.group[]
---@param jobs suite.job[]
function M.assign(groups, jobs)
  for _, job in ipairs(jobs) do job.group = job.group or M.owner(groups, job.name) end
  for _, group in ipairs(groups) do
    for glob in (group.tests or ""):gmatch "%S+" do
      local pattern <const>, exists = to_pattern(glob), false
      for _, job in ipairs(jobs) do exists = exists or job.name:find(pattern) ~= nil end
      if not exists then error(("spec/groups.lua lists %s, but no such test exists"):format(glob), 0) end
    end
  end
end

return M
