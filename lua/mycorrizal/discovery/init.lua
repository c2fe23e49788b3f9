-- Discovery queries each source for peers: at the start, frequently while this node is alone, and periodically after
-- that, to find late and lost nodes. The node tries to join the latest results of all sources (myco_join). New
-- candidates replace old ones.
--
--     query -> success: replaces the candidates         -> repeats after `every`; while alone, after 1 s, 2 s … 5 s
--           -> failure: logs once, keeps the candidates -> retries after 1 s, 2 s, 4 s … `every`

local core <const> = require "mycorrizal.core"
local files <const> = require "mycorrizal.io.directory"
local kit_module <const> = require "mycorrizal.discovery.kit"
local loop <const> = require "mycorrizal.io.loop"
local source_module <const> = require "mycorrizal.discovery.source"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local CANDIDATES_MAX <const> = 64
local LOOK_MS <const> = 1000 -- how often to check whether this node is alone
local SERVE_AGAIN_MS <const> = 5000
-- A diskless instance registers in the store only for client nodes, and each request costs money.
local REGISTER_MS <const> = 300000
local LEAVE_LIMIT <const> = "1s"

---@class myco.discovery
---@field sources myco.discovery.source[]
local Discovery <const> = {}
Discovery.__index = Discovery

-- ── The world ──

local function facts(self)
  return self.node:inspect("discovery") or {}
end

-- Returns this node's advertised address or, if that is a wildcard, the addresses of this machine.
local function own_addresses(node)
  local out = {}
  for _, member in ipairs(node:inspect("members") or {}) do
    if member.self then out[1] = member.addr end
  end
  local first = out[1] or node.listen
  local port = first:match(":(%d+)$")
  if not first:match("^0%.0%.0%.0:") and not first:match("^%[::%]:") then return { first }, port end
  local found = {}
  for i, ip in ipairs(files.own_addresses()) do
    found[i] = (ip:find(":", 1, true) and "[%s]:%s" or "%s:%s"):format(ip, port)
  end
  return #found > 0 and found or { first }, port
end

-- Returns this node's identity. After the node has closed, returns the last known one.
local function own_facts(self, known)
  if not known.name_hash then return self.own or { addresses = {} } end
  local addresses, port = own_addresses(self.node)
  self.own = {
    id = self.node.id, name = self.node.name, cluster = known.name_hash, addresses = addresses,
    address = addresses[1], port = math.tointeger(tonumber(port)), client = self.node.data == "" or nil,
    diskless = ((self.node:inspect("store") or {}).lease_ms or 0) > 0 or nil,
  }
  return self.own
end

local function only_registers(self, source)
  return self.own and self.own.diskless and source.place:find "^store:"
end

local function interval_ms(self, source)
  return only_registers(self, source) and math.max(source.every_ms, REGISTER_MS) or source.every_ms
end

local function new_world(self, source, kit)
  local known = facts(self)
  local own = own_facts(self, known)
  return {
    address = source.address, every_ms = interval_ms(self, source), alone = (known.alive or 0) < 2, port = own.port,
    own = own, kit = kit,
  }
end

-- ── Candidates ──

-- Interleaves the candidates: the first of each source, then the second of each, and so on.
local function gather(sources)
  local out, seen = {}, {}
  for rank = 1, CANDIDATES_MAX do
    for _, source in ipairs(sources) do
      local address = source.found[rank]
      if address and not seen[address] and #out < CANDIDATES_MAX then out[#out + 1] = address end
      if address then seen[address] = true end
    end
  end
  return out
end

-- An empty list lets a new node bootstrap a cluster, so it is withheld until every source has been tried.
local function tell(self)
  local candidates = gather(self.sources)
  for _, source in ipairs(self.sources) do
    if #candidates == 0 and source.status ~= "found" and source.status ~= "failed" then return end
  end
  if core.is_open(self.node.handle) then core.join(self.node.handle, table.concat(candidates, ",")) end
end

-- ── Querying ──

-- Runs in a task that is time-sliced, and aborted at its time limit.
local function guarded(limit_ms, fn, ...)
  local child = task.start_guarded(limit_ms / 1000, fn, ...)
  local _ <close> = setmetatable({}, { __close = function() child:cancel() end })
  return child:join()
end

local function call(self, source, name, limit_ms)
  local kit <close> = kit_module.new(source.place)
  local world = new_world(self, source, kit)
  local ok, answer, message, code = pcall(guarded, limit_ms, source.policy[name], world, source.options)
  if task.current().cancelled then task.yield() end -- Raises the cancellation that pcall() caught.
  if not ok then return nil, tostring(answer):match("^[^\n]*"), "ELUA" end
  if answer == nil and name == "discover" then
    return nil, message or "the discovery policy returned no result; it must return a list of addresses", code
  end
  return answer or true, nil, nil, world.own
end

local function fail(source, message)
  source.status, source.error = "failed", message
  source.failures = source.failures + 1
  if source.failures == 1 then
    core.warned("discovery", ("discovery through %s failed: %s; retrying"):format(source.place, message))
  end
end

local function succeed(source, found)
  if source.failures > 0 then core.note("discovery", ("discovery through %s is working again"):format(source.place)) end
  source.status, source.error, source.failures, source.found = "found", nil, 0, found
end

local function ask(self, source)
  source.runs, source.asked_ms = source.runs + 1, loop.now_ms()
  local answer, message, _, own = call(self, source, "discover", source.timeout_ms)
  local found
  if answer then found, message = source_module.check_answer(answer, own) end
  core.discovered(found ~= nil)
  if found then succeed(source, found) else fail(source, message) end
  tell(self)
end

-- ── Scheduling ──

-- Waits until the next run is due, or this node finds itself alone.
local function wait(self, source, quick)
  local alone = (facts(self).alive or 0) < 2
  local alone_runs = alone and not only_registers(self, source) and quick or nil
  source.next_ms = loop.now_ms() + source_module.delay_ms(source, interval_ms(self, source), alone_runs)
  while loop.now_ms() < source.next_ms do
    task.sleep(math.min(LOOK_MS, math.max(1, source.next_ms - loop.now_ms())) / 1000)
    if not alone and source.failures == 0 and (facts(self).alive or 0) < 2 then break end
  end
  return alone
end

local function run(self, source)
  local quick = 0
  while true do
    ask(self, source)
    quick = wait(self, source, quick) and quick + 1 or 0
  end
end

-- Runs the policy's serve() for as long as the source exists, and restarts it if it returns.
local function serve(self, source)
  while true do
    local kit <close> = kit_module.new(source.place)
    local ok, message = pcall(source.policy.serve, new_world(self, source, kit), source.options)
    if task.current().cancelled then task.yield() end -- Raises the cancellation that pcall() caught.
    if not source.serve_failed then
      source.serve_failed = true
      core.warned("discovery", ("the discovery responder for %s stopped: %s; restarting it"):format(
        source.place, ok and "its function returned" or tostring(message):match("^[^\n]*")))
    end
    task.sleep(SERVE_AGAIN_MS / 1000)
  end
end

-- ── Life cycle ──

--- Reads the sources of the option `join`.
---@param places string? A comma-separated list of sources.
---@return myco.discovery.source[]?
---@return string? message
---@return string? code
function M.resolve(places)
  local sources = {}
  for place in (places or ""):gmatch("[^, ]+") do
    local source, message, code = source_module.read(place)
    if not source then return nil, message, code end
    sources[#sources + 1] = source
  end
  return sources
end

--- Starts to query the sources, and returns immediately.
---@param node myco.node
---@param sources myco.discovery.source[]
---@return myco.discovery
function M.start(node, sources)
  local self = setmetatable({ node = node, sources = sources, tasks = {} }, Discovery)
  for _, source in ipairs(sources) do
    self.tasks[#self.tasks + 1] = task.start(run, self, source)
    if source.policy.serve then self.tasks[#self.tasks + 1] = task.start(serve, self, source) end
  end
  return self
end

local function leave_one(self, source)
  local answer, message = call(self, source, "leave", source.timeout_ms)
  if not answer then core.warned("discovery", ("cannot deregister from %s: %s"):format(source.place, message)) end
end

local function leave_all(self)
  for _, running in ipairs(self.tasks) do running:cancel() end
  local leaving = {}
  for _, source in ipairs(self.sources) do
    if source.policy.leave and source.runs > 0 then
      leaving[#leaving + 1] = task.spawn(task.deadline, LEAVE_LIMIT, leave_one, self, source)
    end
  end
  for _, child in ipairs(leaving) do child:join() end
end

--- Stops, deregisters this node from its sources, and calls back within a second.
---@param callback fun()
function Discovery:stop(callback)
  task.start(leave_all, self).on_end[1] = function() loop.defer(callback) end
end

--- Returns the state of each source: {source, status, found, error, failures, runs, asked_s, next_s}.
---@return table[]
function Discovery:report()
  local out, now = {}, loop.now_ms()
  for i, source in ipairs(self.sources) do
    out[i] = {
      source = source.place, status = source.status, found = source.found, error = source.error,
      failures = source.failures, runs = source.runs,
      asked_s = source.asked_ms and (now - source.asked_ms) / 1000,
      next_s = source.next_ms and math.max(0, source.next_ms - now) / 1000,
    }
  end
  return out
end

return M
