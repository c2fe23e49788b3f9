-- Keeps the retry of a failed record from overwriting a later version of its row. Each edge stores its own copy of such
-- a record, with the keys of its rows (row_keys.lua). A later record with one of those keys can be:
--
--     a change (CDC)                        It may depend on the failed one, so it is held back as a failed record.
--     a truncate, or an ordinary record     It replaces the row, so it is written, and the failed one is outdated.
--
-- A change that is too large to be stored is written too, if it replaces all that the failed ones would write. An
-- outdated record stays in the queue, but is not retried.

local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"
local key_set <const> = require "mycorrizal.workflow.failures.key_set"
local row_keys <const> = require "mycorrizal.workflow.failures.row_keys"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"

local M <const> = {}

M.HELD_BACK = "this record was held back to preserve the order, because an earlier record of the same row failed"

local OUTDATED <const> = "this record is outdated and cannot be retried, because its row was written or read again "
  .. "afterwards. It had failed with: "
local UNKNOWN_KEY <const> = "this record may overwrite a later record, because a step makes its key: check the "
  .. "destination, and then retry it again or discard it. It had failed with: "
local OLD_KEY_REMAINS <const> = "the destination can still have the row under another key: remove it there, or copy "
  .. "the table again with `resync`. The change had failed with: "
local CANNOT_SKIP <const> = "%s: a %s failed, and cannot be stored for a retry: %s. Correct the step, and start the "
  .. "workflow again"

---@class myco.workflow.row_order
---@field private edge myco.workflow.edge
---@field private failed myco.workflow.key_set The edge's failed records, by their keys in the store.
---@field private is_change table<string, true> Those of them that are changes.
---@field private seen_parts table<string, true> The partitions from which the edge has received a batch.
local RowOrder <const> = {}
RowOrder.__index = RowOrder

---@param edge myco.workflow.edge
---@return myco.workflow.row_order
function M.new(edge)
  return setmetatable({ edge = edge, failed = key_set.new(), is_change = {}, seen_parts = {} }, RowOrder)
end

--- Returns whether the text of a failed record is that of a change.
---@param text string
---@return boolean
function M.is_change(text) return text:find('"_op":', 1, true) ~= nil end

local function index_record(self, store_key, keys, text)
  self.failed:put(store_key, keys)
  self.is_change[store_key] = M.is_change(text) or nil
end

--- Returns the number of changes that a run's destinations lack, because they have failed or are held back.
---@param run { edges: myco.workflow.edge[] }
---@return integer?
function M.count_unapplied(run)
  local count
  for _, edge in ipairs(run.edges) do
    local order <const> = edge.order --[[@as any]]
    for store_key in pairs(order.is_change) do count = order.failed.keys[store_key] and (count or 0) + 1 or count end
  end
  return count
end

--- Loads the keys from the store. It is called at startup, and after records were replayed or discarded.
function RowOrder:rebuild()
  local run <const> = self.edge.run
  self.failed, self.is_change = key_set.new(), {}
  dead_letter_queue.each_record_of(run.store, run.name, self.edge.id, function(store_key, record)
    index_record(self, store_key, record.row_keys, record.record)
  end)
end

-- Later steps can renumber the rows of a batch, so a failure is recognized by its content.
local function failure_id(failure) return failure.reason .. "\0" .. failure.line end

-- Returns the indexes of the failures whose order matters to one of the edges, as a set.
local function find_ordered(edges, range, failures)
  local has_keys <const> = {}
  for edge in pairs(edges) do
    for i, found in ipairs(row_keys.of(edge, range, failures)) do has_keys[i] = has_keys[i] or found.keys[1] end
  end
  return has_keys
end

--- Leaves the failures of one step to the edges after it, if their order matters to one. Returns the other failures.
---@param edges table<myco.workflow.edge, true>
---@param range table
---@param failures table[]
---@return table[]
function M.defer_failures(edges, range, failures)
  local has_keys <const>, others <const> = find_ordered(edges, range, failures), {}
  for i, failure in ipairs(failures) do
    if has_keys[i] then
      range.deferred = range.deferred or {}
      range.deferred[failure_id(failure)] = failure.step
    else
      others[#others + 1] = failure
    end
  end
  return others
end

local function store_key_of(self, range, row)
  return dead_letter_queue.failed_record_key(self.edge.run.name, range, row, self.edge.id)
end

local function mark_outdated(record)
  if not record or not record.row_keys then return record end
  record.is_outdated, record.reason, record.row_keys, record.is_held = true, OUTDATED .. record.reason, nil, nil
  return record
end

local function store_outdated(self, store_keys)
  local run <const> = self.edge.run
  for _, store_key in ipairs(store_keys) do
    local _, message, code = run.retrier:retry("failed", run.store.failed.update, run.store.failed, store_key,
      mark_outdated)
    if code then return nil, message, code end
  end
  if not store_keys[1] then return true end
  return run.retrier:retry("failed", state_store.notify_replay, run.store, run.name) -- They may have held back others.
end

-- Outdates the records that failed at or after the position from which the edge resumes. They are delivered again,
-- possibly in other batches, and must not hold back the changes that precede them.
local function outdate_redelivered(self, range)
  local first_key <const>, store_keys <const> = store_key_of(self, range, 0), {}
  local partition <const> = first_key:match("^.*/" .. ("%d"):rep(16)):sub(1, -17)
  for store_key in pairs(self.failed.keys) do
    if store_key > first_key and store_key:sub(1, #partition) == partition then
      store_keys[#store_keys + 1] = store_key
      self.failed:put(store_key, nil)
    end
  end
  return store_outdated(self, store_keys)
end

-- Returns the origins of the records that are in a batch or among `failures`, in the order of their rows.
local function origins_of(batch, failures)
  local origins <const> = table.move(failures, 1, #failures, 1, {})
  for row in pairs(batch:column "_op") do origins[#origins + 1] = batch:origin(row) end
  table.sort(origins, function(a, b) return a.row < b.row end)
  return origins
end

local function deferred_failures(batch, range)
  local failures <const> = {}
  for _, failure in ipairs(range.deferred and batch:failures() or {}) do
    failure.step = range.deferred[failure_id(failure)]
    failures[#failures + 1] = failure.step and failure
  end
  return failures
end

-- Removes the failed records that have one of `keys` from the index, and appends their store keys to `outdated`.
local function take_overlapping(self, keys, outdated)
  for _, set in ipairs(self.failed:overlapping(keys)) do
    for store_key in pairs(set) do
      outdated[#outdated + 1] = store_key
      self.failed:put(store_key, nil)
    end
  end
end

-- Returns whether a change leaves nothing of what the failed records of its rows would write.
local function replaces_failed(self, found, line)
  local own <const> = key_set.new()
  own:put(true, found.keys)
  for _, set in ipairs(self.failed:overlapping(found.keys)) do
    for store_key in pairs(set) do
      if found.is_vague or line:find('"_unchanged":', 1, true) or not own:has_all(self.failed.keys[store_key]) then
        return false
      end
    end
  end
  return true
end

-- Fails the replayed records whose key a step has made or changed, because later records with that key went unnoticed.
local function refuse_unknown_keys(edge, batch, range, store_failures)
  local origins <const>, failures <const> = origins_of(batch, {}), {}
  local final_key <const> = row_keys.after_steps(edge, batch)
  for i, found in ipairs(row_keys.of(edge, range, origins)) do
    local record <const> = origins[i]
    local key <const> = not found.operation and final_key(record.row)
    if key and key ~= found.keys[1] then
      record.reason, record.edge, record.is_warned = UNKNOWN_KEY, edge.id, true
      batch:fail(record.row, record.reason)
      failures[#failures + 1] = record
    end
  end
  if not failures[1] then return true end
  return store_failures(failures)
end

--- Stores the deferred failures of a batch, and marks the records that must wait as failed. Call it before the write.
---@param batch myco.record.batch
---@param range table
---@param store_failures fun(failures: table[]): true?, string?, string?
---@return any ok
---@return string? message
---@return string? code
function RowOrder:admit(batch, range, store_failures)
  local edge <const>, ok, message, code = self.edge, true, nil, nil
  if range.checks_keys then return refuse_unknown_keys(edge, batch, range, store_failures) end
  if range.only then return true end -- The batch is itself a replay of failed records.
  if not self.seen_parts[range.part] and next(self.failed.keys) then
    ok, message, code = outdate_redelivered(self, range)
  end
  self.seen_parts[range.part] = true
  if not ok or not range.deferred and not next(self.failed.keys) then return ok, message, code end
  local origins <const>, failures <const>, outdated <const> = origins_of(batch, deferred_failures(batch, range)), {}, {}
  local final_key <const> = row_keys.after_steps(edge, batch)
  for i, found in ipairs(row_keys.of(edge, range, origins)) do
    local record <const> = origins[i]
    local can_wait <const> = found.operation ~= "truncate" and #record.line <= dead_letter_queue.RECORD_BYTES_MAX
    if record.reason and found.operation and found.keys[1] and not can_wait then
      local what <const> = found.operation == "truncate" and "truncate" or "very large change"
      return nil, CANNOT_SKIP:format(record.step, what, record.reason), "EINVAL"
    elseif not record.reason and (not found.operation or found.operation == "truncate"
      or not can_wait and replaces_failed(self, found, record.line)) then
      found.keys[#found.keys + 1] = not found.operation and final_key(record.row) or nil
      take_overlapping(self, found.keys, outdated)
    elseif not record.reason and self.failed:overlapping(found.keys)[1] then
      record.reason, record.step, record.is_held = M.HELD_BACK, edge.step.name, true
      batch:fail(record.row, record.reason)
      edge.failed = edge.failed + 1
    end
    if record.reason then
      record.edge, record.row_keys = edge.id, found.keys[1] and found.keys
      failures[#failures + 1] = record
      index_record(self, store_key_of(self, range, record.row), record.row_keys, record.line)
    end
  end
  if failures[1] then ok, message, code = store_failures(failures) end
  if not ok then return nil, message, code end
  return store_outdated(self, outdated)
end

--- Adds the keys to records that the destination has rejected, before they are stored. A destination that does not
--- hold back records itself has written the rest of the batch, which can make a rejected record outdated.
---@param batch myco.record.batch
---@param range table
---@param rejections table[]
function RowOrder:add_rejections(batch, range, rejections)
  local by_row <const>, later <const> = {}, key_set.new()
  if range.only or rejections[1].holds or not next(find_ordered({ [self.edge] = true }, range, rejections)) then
    return
  end
  for _, rejection in ipairs(rejections) do by_row[rejection.row] = rejection end
  local origins <const> = origins_of(batch, batch:failures())
  local all_keys <const> = row_keys.of(self.edge, range, origins)
  for i = #origins, 1, -1 do
    local rejection <const>, found <const> = by_row[origins[i].row], all_keys[i]
    if rejection and found.keys[1] and not found.is_vague then
      rejection.row_keys = found.keys
      if later:overlapping(found.keys)[1] then
        rejection.reason = (later:has_all(found.keys) and "" or OLD_KEY_REMAINS) .. rejection.reason
        mark_outdated(rejection)
      end
      index_record(self, store_key_of(self, range, rejection.row), rejection.row_keys, rejection.line)
    end
    later:put(i, found.keys)
  end
end

return M
