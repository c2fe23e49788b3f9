-- Opens the two durable septa of a node's workflows, and stores the positions of each edge. The failed records are
-- written by failures/dead_letter_queue.lua.
--
--     positions   "orders/postgres"                 { epoch =, positions = { [partition] = position }, place =, … }
--     failed      "orders/PART/00000000004711/1"    { record =, reason =, step =, … }
--
-- After a rewind, the field `begin` holds the start positions for the partitions that have no position yet. Records are
-- updated by compare-and-set, so an instance notices when another one has taken over.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

-- Few shards, because these septa have few keys, and each shard uses memory on every node.
local SEPTUM_OPTIONS <const> = { kind = "durable", hyphae = 8 }
local RUN_HISTORY_MAX <const> = 20
local STORED_FIELDS <const> = {
  "home", "epoch", "positions", "begin", "place", "time_ms", "records", "failed", "holds_back", "moved", "commit",
  "paused",
}
local ACQUIRE_ATTEMPTS_MAX <const> = 100

---@class myco.workflow.store
---@field positions myco.septum
---@field failed myco.septum
---@field last_ms integer? The latest timestamp given to a failed record.
local StateStore <const> = {}
StateStore.__index = StateStore

--- Opens a septum for workflow state, and creates it if necessary.
---@param node myco.node
---@param name string
---@return myco.septum?
---@return string? message
---@return string? code
function M.open_septum(node, name)
  local septum, message, code = node.mycel:septum(name)
  if code ~= "ENOTFOUND" then return septum, message, code end
  return node.mycel:septum(name, SEPTUM_OPTIONS)
end

--- Opens the septa for positions and for failed records. The node must be ready.
---@param node myco.node
---@return myco.workflow.store?
---@return string? message
---@return string? code
function M.open(node)
  local self = {}
  for _, name in ipairs { "positions", "failed" } do
    local septum, message, code = M.open_septum(node, name)
    if not septum then return nil, message, code end
    self[name] = septum
  end
  setmetatable(self, StateStore)
  return self
end

-- Returns a random ID, by which a destination distinguishes this workflow from one of the same name on another machine.
local function new_home_id(key)
  return core.hash(("%s %s %d"):format(key, loop.wall_ms(), math.random(0)))
end

-- Tries once to take over a position record. A true fourth result means retry: the old owner has just written to it.
local function try_acquire(self, key, epoch, home)
  local record, version, code = self.positions:get(key)
  if record == nil and version then return nil, version, code end
  record = record or { positions = {}, epoch = 0, is_new = true }
  record.home = record.home or home and core.hash(("%s %s"):format(key, home)) or new_home_id(key)
  if epoch and epoch < record.epoch then return nil, "a newer instance of the workflow is running", "EFENCED" end
  record.epoch = epoch or record.epoch + 1
  record.key, record.version = key, version
  local acquired, message, put_code = self:put(record)
  return acquired, message, put_code, put_code == "EFENCED"
end

--- Takes ownership of the position record of an edge (a path to a destination), so that the old owner cannot write it.
---@param workflow string
---@param edge string
---@param epoch integer? The election's epoch. Without one, each new owner increments the stored epoch.
---@param home string? The ID of a workflow that can move between daemons.
---@return table? record The record, with its `version`.
---@return string? message
---@return string? code
function StateStore:take_ownership(workflow, edge, epoch, home)
  local key = ("%s/%s"):format(workflow, edge)
  local checkpoint_record, message, code, should_retry
  for _ = 1, ACQUIRE_ATTEMPTS_MAX do
    checkpoint_record, message, code, should_retry = try_acquire(self, key, epoch, home)
    if not should_retry then break end
  end
  return checkpoint_record, message, code
end

--- Stores a record and returns it. Fails with EFENCED if another instance has taken over.
---@param record table
---@return table?
---@return string? message
---@return string? code
function StateStore:put(record)
  local stored_record = {}
  for _, name in ipairs(STORED_FIELDS) do stored_record[name] = record[name] end
  local put_condition = record.version and { if_version = record.version } or { if_absent = true }
  local version, message, code = self.positions:put(record.key, stored_record, put_condition)
  if code == "ECONFLICT" or code == "EEXISTS" then
    return nil, "another instance has taken over this workflow", "EFENCED"
  end
  if not version then return nil, message, code end
  record.version = version
  return record
end

--- Increments a counter to make the workflow look for failed records to retry. The workflow polls it once per second.
---@param store { positions: myco.septum }
---@param workflow string
---@return integer?
---@return string? message
---@return string? code
function M.notify_replay(store, workflow) return store.positions:incr("@again/" .. workflow) end

--- Adds a scheduled run to the workflow's run history, which retains the last RUN_HISTORY_MAX runs.
---@param workflow string
---@param run { due_ms: integer, began_ms: integer, took_ms: integer, status: string, message: string? }
---@return true?
---@return string? message
---@return string? code
function StateStore:record_run(workflow, run)
  local ok, message, code = self.positions:update("@runs/" .. workflow, function(runs)
    runs = runs or {}
    table.insert(runs, 1, run)
    runs[RUN_HISTORY_MAX + 1] = nil
    return runs
  end)
  if not ok then return nil, message, code end
  return true
end

--- Returns the run history, newest first.
---@param workflow string
---@return table[]?
---@return string? message
---@return string? code
function StateStore:run_history(workflow)
  local runs, message, code = self.positions:get("@runs/" .. workflow)
  if runs == nil and code then return nil, message, code end
  return runs or {}
end

--- Discards the positions of a workflow, so that it starts afresh. The epochs and owner IDs are retained.
---@param workflow string
---@param start_points table<string, myco.workflow.start_point>? By edge. Edges without one start at the beginning.
---@return true?
---@return string? message
---@return string? code
function StateStore:reset_positions(workflow, start_points)
  local pending_starts = {}
  for edge, start_point in pairs(start_points or {}) do
    pending_starts[("%s/%s"):format(workflow, edge)] = start_point
  end
  for key, record, version in self.positions:scan(workflow .. "/") do
    local reset = {
      home = record.home, epoch = record.epoch, holds_back = record.holds_back, positions = {}, is_new = true,
    }
    if pending_starts[key] then reset.begin, reset.place = pending_starts[key].positions, pending_starts[key].place end
    local ok, message, code = self.positions:put(key, reset, { if_version = version })
    if ok == nil then return nil, message, code end
    pending_starts[key] = nil
  end
  for key, start_point in pairs(pending_starts) do -- edges that have never run
    local reset_record = { epoch = 0, positions = {}, is_new = true, begin = start_point.positions }
    local ok, message, code = self.positions:put(key, reset_record)
    if not ok then return nil, message, code end
  end
  return true
end

return M
