-- Starts and controls aws_mock.py.

local helper <const> = require "spec.support.helper"
local http_client <const> = require "mycorrizal.io.http_client"
local json <const> = require "mycorrizal.json"

local M <const> = {}

M.PYTHON = "build/botocore/bin/python"

--- Starts a mock, with TLS if the files of a certificate and its key are passed.
---@return { url: string, set: fun(state: table): table, stop: fun() }
function M.start(...)
  local process <const> = helper.spawn { M.PYTHON, "-B", "spec/support/aws_mock.py", ... }
  local url <const> = helper.wait_until("the AWS mock", 60, function()
    assert(not process.status, process.err)
    return process.out:match "^(%S+)\n"
  end)
  return {
    url = url,
    set = function(state)
      local response <const> =
        assert(http_client.request { method = "POST", url = url .. "/control", body = json.encode(state) })
      return json.decode(response.body)
    end,
    stop = function()
      process:kill "sigterm"
      process:wait_end()
    end,
  }
end

return M
