-- A lock for the edges that apply changes (CDC) to one database. Before an edge applies a delete that a step has made,
-- it checks whether another edge has ever written to that table (replica_key.lua). Such a write must not overlap
-- another edge's first write to a table, whose row it could delete. All other writes are concurrent.
--
-- The lock covers one attempt, because a retry may need another edge's rows, for example for a foreign key.

local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

--- A request for the lock. Closing it releases the lock, or withdraws the request.
---@class myco.workflow.write_lock_request
---@field queue myco.workflow.write_lock_request[] The open requests for the destination, oldest first. One per edge.
---@field replica myco.workflow.replica_edge
---@field batch myco.record.batch
---@field makes_deletes boolean
---@field is_first boolean
---@field wake fun()?
local Request <const> = {}
Request.__index = Request

local queues_by_step <const> = setmetatable({}, { __mode = "k" })

-- Returns the set of the tables that receive their first rows from the edge with this batch.
local function find_new_tables(replica, batch)
  local new_tables <const>, operations = {}, nil
  for row, name in pairs(batch:column "_table") do
    if not replica.written_tables[name] then
      operations = operations or batch:column "_op"
      if operations[row] ~= "delete" and operations[row] ~= "truncate" then new_tables[name] = true end
    end
  end
  return new_tables
end

local function is_granted(request)
  for _, earlier in ipairs(request.queue) do
    if earlier == request then break end
    if earlier.makes_deletes and request.is_first or earlier.is_first and request.makes_deletes then return false end
  end
  return true
end

--- Waits until the lock is granted.
function Request:wait()
  while not is_granted(self) do wait_for_wake(self) end
end

--- Records that the batch has been written, without the records that the destination has dropped from it.
function Request:mark_written()
  if not self.is_first then return end
  for name in pairs(find_new_tables(self.replica, self.batch)) do self.replica.written_tables[name] = true end
end

function Request:__close()
  for i, request in ipairs(self.queue) do
    if request == self then table.remove(self.queue, i) end
  end
  for _, request in ipairs(self.queue) do
    if request.wake and is_granted(request) then request.wake() end
  end
end

local function has_transformed_path(edge)
  for _, other in ipairs(edge.run.edges) do
    if other.step == edge.step and other.replica and other.replica.path[2] then return true end
  end
  return false
end

--- Requests the lock for an attempt to write a batch. Returns nil if the edge needs no lock.
---@param edge myco.workflow.edge
---@param batch myco.record.batch
---@param range table
---@return myco.workflow.write_lock_request?
function M.request(edge, batch, range)
  local replica <const>, step <const> = edge.replica, edge.step
  if not (replica and replica.is_shared and step.side.positions and has_transformed_path(edge)) then return nil end
  queues_by_step[step] = queues_by_step[step] or {}
  local request <const> = setmetatable({
    queue = queues_by_step[step], replica = replica, batch = batch, makes_deletes = false,
    is_first = next(find_new_tables(replica, batch)) ~= nil,
  }, Request)
  for _, finding in ipairs(replica:findings(range)) do
    request.makes_deletes = request.makes_deletes or finding.makes_deletes == true
  end
  table.insert(request.queue, request)
  return request
end

return M
