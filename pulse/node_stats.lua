-- How the nodes of a cluster are, again and again: what each says, and from two answers its rates.

local copies <const> = require "pulse.shard_sizes"
local targets <const> = require "pulse.node_targets"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local ASK_LIMIT <const> = "2s"

-- Columns of a node that are counters, by the name of their metric.
local RATES <const> = {
  gets = "mycorrizal_gets_total", puts = "mycorrizal_puts_total", published = "mycorrizal_published_total",
  delivered = "mycorrizal_delivered_total", received = "mycorrizal_received_bytes_total",
  sent = "mycorrizal_sent_bytes_total", synced = "mycorrizal_journal_syncs_total",
}

---@class pulse.vitals
---@field private client pulse.client
---@field private targets pulse.targets
---@field private before table<string, table>
local Vitals <const> = {}
Vitals.__index = Vitals

--- Of the cluster of the node that `client` is connected to.
---@param client pulse.client
---@return pulse.vitals
function M.new(client)
  return setmetatable({ client = client, targets = targets.new(client), before = {} }, Vitals)
end

-- A topic that cannot be read is empty, and its error is added to `unread`.
local function inspect(self, topic, unread)
  local reply, message, code = self.client:request { op = "inspect", topic = topic }
  if not reply then unread[topic] = { message = message, code = code } end
  return reply and reply.document or {}
end

local function ask(self, member)
  return task.deadline(ASK_LIMIT, function()
    local client, message, code = self.targets:connect(member)
    if not client then return nil, message, code end
    return client:request { op = "vitals" }
  end)
end

--- The row of a node: what is known of the member, above it what it says of itself.
---@param member table
---@param now table? its vitals
---@param before table? those of the last look
---@param holding table?
---@return table
function M.row(member, now, before, holding)
  local row = {
    name = member.name, id = member.id, state = member.state, role = member.role, leads = holding and holding.leads,
    primaries = holding and holding.primaries,
  }
  if not now then return row end
  row.memory, row.uptime_ms = now.memory, now.status.uptime_ms
  row.lag_ms, row.keys = now.status.lag_p99_ms, now.metrics.mycorrizal_keys
  row.behind = now.metrics.mycorrizal_store_behind_bytes
  if now.status.slow then row.state = "slow" end
  local seconds = before and before.status.generation == now.status.generation and (now.now_ms - before.now_ms) / 1000
  if not seconds or seconds <= 0 then return row end
  row.cpu = (now.cpu_ms - before.cpu_ms) / seconds / 10
  for name, metric in pairs(RATES) do
    if now.metrics[metric] then row[name] = (now.metrics[metric] - before.metrics[metric]) / seconds end
  end
  return row
end

--- A look at the whole cluster: {nodes, leaders, septa, hyphae, cluster, from}. nil, message, code when the node of the
--- connection is gone.
---@param sizes boolean? of the hyphae, too: those of other nodes' copies only they know
---@param is_brief boolean? nobody is asked how they are
---@return table?
---@return string? message
---@return string? code
function Vitals:look(sizes, is_brief)
  local hello, message, code = self.client:request { op = "hello" }
  if not hello then return nil, message, code end
  local reply
  reply, message, code = self.client:request { op = "inspect", topic = "members" }
  if not reply and code == "EDENIED" then message = message .. "; pulse top requires the permission hypha:read:*" end
  if not reply then return nil, message, code end
  local members, holdings, asked, nodes, unread = reply.document, {}, {}, {}, {}
  for _, holding in ipairs(inspect(self, "holdings", unread)) do holdings[holding.id] = holding end
  for i, member in ipairs(members) do
    if member.state == "alive" and not is_brief then asked[i] = task.spawn(ask, self, member) end
  end
  for i, member in ipairs(members) do
    local now = asked[i] and asked[i]:join()
    nodes[i] = M.row(member, now, self.before[member.id], holdings[member.id])
    self.before[member.id] = now or nil
  end
  return {
    nodes = nodes, leaders = inspect(self, "leaders", unread), septa = inspect(self, "septa", unread),
    hyphae = sizes and copies.ask(self.targets) or inspect(self, "hyphae", unread), unread = unread,
    cluster = hello.cluster, from = hello.name, leader = hello.leader,
  }
end

--- Hangs up, but for the node of the connection.
function Vitals:close()
  self.targets:close()
end

Vitals.__close = Vitals.close

return M
