-- Clients for the specs of the HTTP server: curl, and a raw connection.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

local M <const> = {}

function M.curl(...)
  local ran = helper.run_program { "curl", "-sS", "-i", "--max-time", "20", ... }
  local status, head, body = ran.out:gsub("^HTTP/1.1 100 Continue\r\n\r\n", "")
    :match("^HTTP/1%.1 (%d%d%d) [^\r\n]+(\r\n.-\r\n)\r\n(.*)$")
  return { status = tonumber(status), head = head, body = body, err = ran.err }
end

-- All that comes until the server closes the connection.
function M.read_all(connection)
  local parts = {}
  task.deadline("10s", function()
    for bytes in function() return connection:read() end do parts[#parts + 1] = bytes end
  end)
  return table.concat(parts)
end

function M.statuses(answers)
  local found = {}
  for status in answers:gmatch("HTTP/1%.1 (%d%d%d)") do found[#found + 1] = tonumber(status) end
  return found
end

return M
