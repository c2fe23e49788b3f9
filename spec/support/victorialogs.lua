-- A real VictoriaLogs server on 127.0.0.1. It accepts the Elasticsearch bulk API, Loki's push API and OTLP.

local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local http_client <const> = require "mycorrizal.io.http_client"
local json <const> = require "mycorrizal.json"
local uv <const> = require "luv"

local M <const> = {}

local PROGRAM <const> = "build/victorialogs/victoria-logs"
local PATHS <const> = { elasticsearch = "elasticsearch", loki = "loki/api/v1/push", otlp = "opentelemetry" }

---@class spec.victorialogs
---@field private address string
---@field private folder string
---@field private process myco.process?
local Server <const> = {}
Server.__index = Server

--- Returns the value of the option `url` for a connector.
---@param connector string
---@return string
function Server:url(connector) return ("http://%s/insert/%s"):format(self.address, PATHS[connector]) end

---@param path string
---@param tenant integer?
---@return string? body
function Server:get(path, tenant)
  local client <close> = assert(http_client.new { proxy = false, response_max = 1 << 28 })
  local response <const> = client:request {
    url = "http://" .. self.address .. path, headers = { AccountID = tostring(tenant or 0) },
  }
  return response and response.status == 200 and response.body or nil
end

--- Runs a LogsQL query on everything that a tenant has sent so far. All values are strings.
---@param query string
---@param tenant integer? The header AccountID of the requests.
---@return table<string, string>[]
function Server:query(query, tenant)
  assert(self:get "/internal/force_flush")
  local rows <const> = {}
  for line in assert(self:get("/select/logsql/query?query=" .. http_client.escape(query), tenant)):gmatch "[^\n]+" do
    rows[#rows + 1] = assert(json.decode(line))
  end
  return rows
end

--- Starts the server again after stop(), with the same address and data.
function Server:start()
  local process <const> = helper.spawn {
    PROGRAM, "-httpListenAddr=" .. self.address, "-storageDataPath=" .. self.folder, "-retentionPeriod=100y",
    "-loggerLevel=ERROR",
  }
  self.process = process
  helper.wait_until("VictoriaLogs to listen", 60, function()
    if process.status then error("VictoriaLogs did not start: " .. process.err) end
    return self:get "/health"
  end)
end

function Server:stop()
  if not self.process then return end
  self.process:kill "sigterm"
  self.process:wait_end()
  self.process = nil
end

function Server:close()
  self:stop()
  helper.remove(self.folder)
end
Server.__close = Server.close

---@return spec.victorialogs
function M.start()
  assert(uv.fs_stat(PROGRAM), "VictoriaLogs is not installed: run scripts/setup --all")
  local server <const> = setmetatable(
    { address = "127.0.0.1:" .. clusters.free_ports(1)[1], folder = helper.new_folder() }, Server)
  server:start()
  return server
end

--- Returns the kill test of a connector, for spec/support/crash_scenarios. Records may repeat, but none may be lost.
---@param connector string
---@param more_options string
---@return table
function M.crash_scenario(connector, more_options)
  local scenario <const> = require "spec.support.crash_scenario"
  return {
    kills = 5,
    run = function(times)
      local server <close> = M.start()
      local workflow <close> = scenario.into(
        ("%q, url = %q, %s"):format(connector, server:url(connector), more_options))
      workflow.records = 500
      local wanted <const>, found <const> = scenario.torment(workflow, {}, times, function()
        return scenario.sums(function(count)
          for _, row in ipairs(server:query "* | uniq by (id, cents)") do
            count { id = tonumber(row.id), cents = tonumber(row.cents) }
          end
        end)
      end)
      return wanted, found, workflow.deaths
    end,
  }
end

return M
