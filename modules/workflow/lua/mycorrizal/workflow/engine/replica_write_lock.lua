-- A lock for the edges that apply changes (CDC) to one database. Before an edge applies a delete that a step has made,
-- it checks whether another edge has ever written to that table (replica_key.lua). Such a write must not overlap
-- another edge's first write to that table, whose row it could delete. All other writes are concurrent.
--
-- The lock covers one attempt, because a retry may need another edge's rows, for example for a foreign key.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local table_aliases <const> = require "mycorrizal.connector.table_aliases"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

--- A request for the lock. Closing it releases the lock, or withdraws the request.
---@class myco.workflow.write_lock_request
---@field queue myco.workflow.write_lock_request[] The open requests of the run, oldest first. One per edge.
---@field address any The database, which several destination steps can share.
---@field replica myco.workflow.replica_edge
---@field batch myco.record.batch
---@field deletes_from table<string, true> The tables that may receive a step's deletes.
---@field first_writes table<string, true> The tables that receive their first rows from this edge.
---@field wake fun()?
local Request <const> = {}
Request.__index = Request

local queues_by_run <const> = setmetatable({}, { __mode = "k" })

-- Returns the name by which requests compare a destination table. Two tables may share it, but one never has two.
local function lock_name(options, source_table)
  return table_aliases.normalize(table_mapping.find(options, source_table) or source_table)
end

-- Returns the sets of the source tables that have deletes in a batch, and of those that have their first rows in it.
local function classify_tables(replica, batch)
  local with_deletes <const>, new <const>, operations <const> = {}, {}, batch:column "_op"
  for row, name in pairs(batch:column "_table") do
    local operation <const> = operations[row]
    if operation == "delete" then
      with_deletes[name or ""] = true
    elseif operation ~= "truncate" and not replica.written_tables[name or ""] then
      new[name or ""] = true
    end
  end
  return with_deletes, new
end

local function deletes_first_write(deleter, writer)
  for name in pairs(writer.first_writes) do
    if deleter.deletes_from[name] then return deep_equal(deleter.address, writer.address) end
  end
  return false
end

local function is_granted(request)
  for _, earlier in ipairs(request.queue) do
    if earlier == request then break end
    if deletes_first_write(earlier, request) or deletes_first_write(request, earlier) then return false end
  end
  return true
end

--- Waits until the lock is granted.
function Request:wait()
  while not is_granted(self) do wait_for_wake(self) end
end

--- Records that the batch has been written, without the records that the destination has dropped from it.
function Request:mark_written()
  if not next(self.first_writes) then return end
  local _ <const>, new <const> = classify_tables(self.replica, self.batch)
  for name in pairs(new) do self.replica.written_tables[name] = true end
end

function Request:__close()
  for i, request in ipairs(self.queue) do
    if request == self then table.remove(self.queue, i) end
  end
  for _, request in ipairs(self.queue) do
    if request.wake and is_granted(request) then request.wake() end
  end
end

local function may_conflict(edge)
  for _, other in ipairs(edge.run.edges) do
    local is_rival <const> = other ~= edge and other.step.kind == edge.step.kind and other.replica
    if is_rival and (edge.replica.path[2] or other.replica.path[2]) then return true end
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
  if not (replica and step.side.options.tables and may_conflict(edge)) then return nil end
  queues_by_run[edge.run] = queues_by_run[edge.run] or {}
  local request <const> = setmetatable({
    queue = queues_by_run[edge.run], address = edge.handle.address, replica = replica, batch = batch,
    deletes_from = {}, first_writes = {},
  }, Request)
  local with_deletes <const>, new <const> = classify_tables(replica, batch)
  for name in pairs(new) do request.first_writes[lock_name(step.options, name)] = true end
  for _, finding in ipairs(replica:findings(range)) do
    for name in pairs(finding.makes_deletes and with_deletes or {}) do
      request.deletes_from[lock_name(step.options, name)] = true
    end
  end
  table.insert(request.queue, request)
  return request
end

return M
