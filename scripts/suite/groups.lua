-- Assigns jobs to the long groups of spec/groups.lua, and finds the groups that cover a change.

local M <const> = {}

---@class suite.group
---@field name string
---@field minutes number The duration on two cores of a new machine that has run only the default tier. It includes
--- the group's own setup and builds.
---@field about string
---@field covers string Path prefixes, separated by white space. CI prefers the group if a file below one has changed.
---@field required_by string? Path prefixes. CI always runs the group if a file below one has changed.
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

--- Returns whether one of the paths starts with one of the prefixes.
---@param paths string[]
---@param prefixes string Separated by white space.
---@return boolean
function M.has_prefix(paths, prefixes)
  for prefix in prefixes:gmatch "%S+" do
    for _, path in ipairs(paths) do
      if path:sub(1, #prefix) == prefix then return true end
    end
  end
  return false
end

--- Returns whether one of the paths is a file that the group covers, or one of its tests.
---@param group suite.group
---@param paths string[]
---@return boolean
function M.covers(group, paths)
  for glob in (group.tests or ""):gmatch "%S+" do
    for _, path in ipairs(paths) do
      if path:find(to_pattern(glob)) then return true end
    end
  end
  return M.has_prefix(paths, group.covers)
end

return M
