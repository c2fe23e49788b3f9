-- Passes the records that a destination rejects to the dead-letter queue, before the position moves past them. If the
-- destination names its key fields, later records with the same key are held back too, to preserve their order:
--
--     input      7a  8a  7b  9a     7a is rejected
--     written        8a      9a
--     failed     7a      7b         until they are replayed in this order, or discarded

local core <const> = require "mycorrizal.core"
local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"

local M <const> = {}

---@class myco.workflow.rejection_index An index of one edge's failed records that hold back later records.
---@field private edge myco.workflow.edge
---@field private held table<string, { fields: string[], keys: table<string, table<string, string>> }> The store key of
--- the earliest failed record, as held[key field names].keys[key value][partition].
---@field private last_batches table<string, { batch: string, names: string[] }> Each partition's last failed batch.
local RejectionIndex <const> = {}
RejectionIndex.__index = RejectionIndex

---@class myco.workflow.batch_rejections The rejections of one batch.
---@field count integer
---@field private index myco.workflow.rejection_index
---@field private batch any
---@field private range table
---@field private store_failures fun(failures: table[]): true?, string?, string?
---@field private stored_rows table<integer, true> The rows that are already stored as failed.
---@field private to_exclude { row: integer, reason: string }[] The rows to exclude from the next write attempt.
---@field private needs_rewrite boolean? The batch must be written again without those rows.
local BatchRejections <const> = {}
BatchRejections.__index = BatchRejections

---@param edge myco.workflow.edge
---@return myco.workflow.rejection_index
function M.new(edge)
  return setmetatable({ edge = edge, held = {}, last_batches = {} }, RejectionIndex)
end

--- Returns the failure reason for a record that is not written because an earlier record with the same key failed.
---@param holds { fields: string[], key: string }
---@return string
function M.blocked_record_reason(holds)
  return ("this record was held back to preserve the order, because an earlier record with %s %s "
    .. "failed"):format(table.concat(holds.fields, ", "), holds.key)
end

local STORE_KEY_PATTERN <const> = "^((.*)/" .. ("%d"):rep(16) .. "[_%d]*)/(%d+)"

-- Splits a failed record's store key into batch, partition and row. One partition's batch IDs sort in input order.
local function split_store_key(store_key)
  local batch, partition, row = store_key:match(STORE_KEY_PATTERN)
  return batch, partition, math.tointeger(tonumber(row))
end

local function index_record(self, store_key, holds)
  local field_set = table.concat(holds.fields, "\0")
  self.held[field_set] = self.held[field_set] or { fields = holds.fields, keys = {} }
  local keys, _, partition = self.held[field_set].keys, split_store_key(store_key)
  keys[holds.key] = keys[holds.key] or {}
  local earliest_store_key = keys[holds.key][partition]
  if not earliest_store_key or store_key < earliest_store_key then keys[holds.key][partition] = store_key end
end

-- Remembers the failed records of each partition's last batch, to delete them if the batch is redelivered.
local function track_last_batch(self, store_key)
  local batch_key, partition = split_store_key(store_key)
  local last_batch = self.last_batches[partition]
  if not last_batch or batch_key > last_batch.batch then
    last_batch = { batch = batch_key, names = {} }
    self.last_batches[partition] = last_batch
  end
  if batch_key == last_batch.batch then last_batch.names[#last_batch.names + 1] = store_key end
end

--- Rebuilds the index from the store. It is called at startup, and after records were replayed or discarded.
function RejectionIndex:rebuild()
  local edge, run = self.edge, self.edge.run
  self.held, self.last_batches = {}, {}
  if not edge.record.holds_back then return end
  dead_letter_queue.each_record_of(run.store, run.name, edge.id, function(store_key, record)
    if not record.holds then return end
    index_record(self, store_key, record.holds)
    track_last_batch(self, store_key)
  end)
  edge.record.holds_back = next(self.held) ~= nil or nil
end

-- Returns true if this record must wait behind an earlier failed record with its key. Failures in the same batch
-- do not count: they are from a previous delivery of the batch, and this delivery decides again what is rejected.
local function is_held_back(earliest_by_partition, store_key)
  local batch_key, own_partition = split_store_key(store_key)
  for partition, earliest in pairs(earliest_by_partition) do
    if partition ~= own_partition or split_store_key(earliest) < batch_key then return true end
  end
  return false
end

---@param batch any If the destination stores positions, this is the edge's private copy.
---@param range table
---@param store_failures fun(failures: table[]): true?, string?, string?
---@return myco.workflow.batch_rejections
function RejectionIndex:track_batch(batch, range, store_failures)
  local rejections = {
    index = self, batch = batch, range = range, store_failures = store_failures, stored_rows = {}, to_exclude = {},
    count = 0,
  }
  return setmetatable(rejections, BatchRejections)
end

function BatchRejections:record_key(row)
  local edge = self.index.edge
  return dead_letter_queue.failed_record_key(edge.run.name, self.range, row, edge.id)
end

-- Saves a flag beside the positions: some failed records hold back later ones, so the next run must load them.
local function store_blocking_flag(self)
  local edge = self.index.edge
  if edge.record.holds_back then return true end
  edge.record.holds_back = true
  return edge.run.retrier:retry("positions", edge.run.store.put, edge.run.store, edge.record)
end

local function store_rejected(self, rejected)
  local edge, unstored, blocks_others = self.index.edge, {}, false
  for _, rejection in ipairs(rejected) do
    if not self.stored_rows[rejection.row] then
      local failure = self.batch:origin(rejection.row)
      failure.reason, failure.step, failure.edge = rejection.reason, edge.step.name, edge.id
      failure.holds = rejection.holds
      unstored[#unstored + 1], blocks_others = failure, blocks_others or rejection.holds ~= nil
    end
  end
  if #unstored == 0 then return true end
  edge.order:add_rejections(self.batch, self.range, unstored)
  local ok, message, code = true, nil, nil
  if blocks_others then ok, message, code = store_blocking_flag(self) end
  if ok then ok, message, code = self.store_failures(unstored) end
  core.fault "workflow.kept"
  if not ok then return nil, message, code end
  for _, failure in ipairs(unstored) do
    self.stored_rows[failure.row], self.count = true, self.count + 1
    self.to_exclude[#self.to_exclude + 1] = failure
    if failure.holds and not self.range.only then
      index_record(self.index, self:record_key(failure.row), failure.holds)
    end
  end
  return true
end

--- Holds back (stores as failed) each record whose key has an earlier failed record, to keep each key's order.
---@return true?
---@return string? message
---@return string? code
function BatchRejections:hold_blocked_records()
  local rejected = {}
  if self.range.only then return true end -- The batch is itself a replay of failed records.
  for _, field_set in pairs(self.index.held) do
    for row, key in pairs(self.batch:keyed(field_set.fields, field_set.keys)) do
      if is_held_back(field_set.keys[key], self:record_key(row)) then
        local held_key = { fields = field_set.fields, key = key }
        rejected[#rejected + 1] = { row = row, reason = M.blocked_record_reason(held_key), holds = held_key }
      end
    end
  end
  return store_rejected(self, rejected)
end

-- Returns the records that follow a rejected one with the same key. Stores that key in each rejection's `holds`.
local function find_blocked_records(self, rejected, fields)
  local keys, earliest, blocked_records = self.batch:keyed(fields), {}, {}
  for _, rejection in ipairs(rejected) do
    local key = keys[rejection.row]
    if key then
      rejection.holds = { fields = fields, key = key }
      earliest[key] = math.min(earliest[key] or rejection.row, rejection.row)
      keys[rejection.row] = nil
    end
  end
  for row, key in pairs(keys) do
    if earliest[key] and earliest[key] < row then
      local held_key = { fields = fields, key = key }
      blocked_records[#blocked_records + 1] = {
        row = row, reason = M.blocked_record_reason(held_key), holds = held_key,
      }
    end
  end
  return blocked_records
end

--- Stores the records that the destination rejects. A destination that stores positions itself (it has positions())
--- must call this before it commits, and roll back unless it returns true.
---@param rejected { row: integer, reason: string }[]
---@param fields string[]? The key fields, if later records with the same key must be held back.
---@return true?
---@return string? message
---@return string? code
function BatchRejections:store_rejections(rejected, fields)
  local blocked_records = fields and fields[1] and find_blocked_records(self, rejected, fields) or {}
  local ok, message, code = store_rejected(self,
    table.move(blocked_records, 1, #blocked_records, #rejected + 1, { table.unpack(rejected) }))
  if not ok or #blocked_records == 0 then return ok, message, code end
  self.needs_rewrite = true
  return nil, "some records in this batch are held back, because an earlier record with the same key failed", "EBUSY"
end

-- Marks the rejected records as failed in the batch, so that the next write attempt omits them.
local function exclude_failed_rows(self)
  for _, rejection in ipairs(self.to_exclude) do self.batch:fail(rejection.row, rejection.reason) end
  self.to_exclude = {}
end

--- Writes the batch. If a rejected record holds back later records with its key, writes it again without them.
--- A replayed record does not make the workflow wait: it fails again, and still holds back the later ones.
---@param range table The position range that is passed to the destination.
---@return any ok The results are those of the destination's write().
---@return any
---@return any
function BatchRejections:write(range)
  local edge = self.index.edge
  local ok, message, code
  repeat
    self.needs_rewrite, range.stopped_at = false, nil
    if edge.step.side.positions then exclude_failed_rows(self) end -- Only these have their own copy of the batch.
    ok, message, code = edge.step.side.write(edge.handle, self.batch, range)
    if range.stopped_at and self.range.only and edge.step.side.positions then
      ok, message, code = store_rejected(self, { range.stopped_at })
      self.needs_rewrite = ok
    end
  until not self.needs_rewrite
  return ok, message, code
end

--- Deletes the failures from an earlier delivery of this batch whose records have now been written.
---@return true?
---@return string? message
---@return string? code
function BatchRejections:delete_resolved_failures()
  local index, run = self.index, self.index.edge.run
  if self.range.only or not next(index.last_batches) then return true end
  local batch_key, partition = split_store_key(self:record_key(1))
  local last_batch, has_deleted = index.last_batches[partition], false
  index.last_batches[partition] = nil
  for _, store_key in ipairs(last_batch and last_batch.batch == batch_key and last_batch.names or {}) do
    local _, _, row = split_store_key(store_key)
    if not self.stored_rows[row] then
      local ok, message, code = run.retrier:retry("failed", run.store.failed.del, run.store.failed, store_key)
      if ok == nil then return nil, message, code end
      has_deleted = true
    end
  end
  if has_deleted then index:rebuild() end
  return true
end

return M
