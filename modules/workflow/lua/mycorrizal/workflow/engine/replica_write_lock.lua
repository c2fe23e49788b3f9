-- A readers-writer lock for the edges that apply changes (CDC) to one database. Before an edge applies a delete that a
-- step has made, it checks whether another edge has written to that table (replica_key.lua). Such a write is exclusive,
-- because the delete could otherwise remove a row that another edge has written since the check.

local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

--- A request for the lock. Closing it releases the lock, or withdraws the request.
---@class myco.workflow.write_lock_request
---@field queue myco.workflow.write_lock_request[] The open requests for the destination, oldest first. One per edge.
---@field is_exclusive boolean
---@field wake fun()?
local Request <const> = {}
Request.__index = Request

local queues_by_step <const> = setmetatable({}, { __mode = "k" })

local function is_granted(request)
  for _, earlier in ipairs(request.queue) do
    if earlier == request then break end
    if earlier.is_exclusive or request.is_exclusive then return false end
  end
  return true
end

--- Waits until the lock is granted.
function Request:wait()
  while not is_granted(self) do wait_for_wake(self) end
end

function Request:__close()
  for i, request in ipairs(self.queue) do
    if request == self then table.remove(self.queue, i) end
  end
  for _, request in ipairs(self.queue) do
    if request.wake and is_granted(request) then request.wake() end
  end
end

--- Requests the lock for the write of a batch. Returns nil if the edge needs no lock.
---@param edge myco.workflow.edge
---@param range table
---@return myco.workflow.write_lock_request?
function M.request(edge, range)
  local replica <const>, step <const> = edge.replica, edge.step
  if not (replica and replica.is_shared and step.side.positions) then return nil end
  queues_by_step[step] = queues_by_step[step] or {}
  local request <const> = setmetatable({ queue = queues_by_step[step], is_exclusive = false }, Request)
  for _, finding in ipairs(replica:findings(range)) do
    request.is_exclusive = request.is_exclusive or finding.makes_deletes == true
  end
  table.insert(request.queue, request)
  return request
end

return M
