-- Runs short shell commands for the test runner. Every failure raises an error.

local M <const> = {}

--- Returns the lines that a command prints.
---@param command string
---@return string[]
function M.lines(command)
  local quoted <const> = command:gsub("'", [['\'']])
  local pipe <const>, lines <const> = assert(io.popen(("exec bash -o pipefail -c '%s'"):format(quoted))), {}
  for line in pipe:lines() do lines[#lines + 1] = line end
  if not pipe:close() then error("this command failed: " .. command, 0) end
  return lines
end

--- Returns the lines that a command prints for this input.
---@param command string
---@param input string
---@return string[]
function M.filter(command, input)
  local path <const> = os.tmpname()
  local _ <close> = setmetatable({}, { __close = function() os.remove(path) end })
  local file <const> = assert(io.open(path, "w"))
  assert(file:write(input))
  assert(file:close())
  return M.lines(("%s <%q"):format(command, path))
end

--- Returns the paths that match shell patterns, in alphabetical order.
---@param patterns string
---@return string[]
function M.glob(patterns) return M.lines("LC_ALL=C ls -d " .. patterns) end

return M
