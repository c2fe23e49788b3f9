-- Commits the workflow's offsets to a consumer group, so that monitoring tools can show the lag.

local clients <const> = require "connectors.kafka.client"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local COMMIT_EVERY <const> = "1s"

---@class connectors.kafka.group
---@field private server connectors.kafka.server
---@field private name string
---@field private log fun(level: string, message: string)
---@field private client connectors.kafka.client?
---@field private reached table<string, table> the topic, number and offset of each partition that is to be committed
---@field private committing myco.task?
local Group <const> = {}
Group.__index = Group

---@param server connectors.kafka.server
---@param name string
---@param log fun(level: string, message: string)
---@return connectors.kafka.group
function M.new(server, name, log)
  return setmetatable({ server = server, name = name, log = log, reached = {} }, Group)
end

local function commit(self)
  local list <const> = {}
  for _, part in pairs(self.reached) do list[#list + 1] = part end
  self.reached = {}
  if not list[1] then return true end
  local message, code
  if not self.client then
    self.client, message, code = clients.open(self.server, false, { ["group.id"] = self.name })
  end
  if not self.client then return nil, message, code end
  return self.client:ask("tell", list)
end

local function commit_later(self)
  task.sleep(COMMIT_EVERY)
  local done <const>, message = commit(self)
  if not done then self.log("warn", ("cannot commit offsets to consumer group %s: %s"):format(self.name, message)) end
  self.committing = nil
end

--- Schedules the commit of an offset that all destinations have reached.
---@param part string TOPIC/NUMBER
---@param offset integer
function Group:settle(part, offset)
  local topic <const>, number <const> = part:match "^(.*)/(%d+)$"
  self.reached[part] = { topic, math.tointeger(tonumber(number)), offset }
  self.committing = self.committing or task.start(commit_later, self)
end

function Group:close()
  if self.committing then self.committing:cancel() end
  commit(self)
  if self.client then self.client:close() end
end

return M
