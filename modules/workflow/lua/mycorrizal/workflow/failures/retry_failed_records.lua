-- Replays failed records on request (`pulse failed retry`). They pass through the steps again in their original order,
-- and are written only to the destinations that lack them.
--
--     failed    "orders/1/0000000000004711/000003"   { record =, reason =, again = true }
--     positions "@again/orders"                      counts the requests; the runner polls it once per second
--
-- Records are replayed in batches in a partition of their own, so that a lost acknowledgement does not cause
-- duplicates. A record waits for the outcome of the previous record with the same key. A record that row_order.lua has
-- only held back needs no request: it is replayed as soon as the records before it are gone.

local batch_routing <const> = require "mycorrizal.workflow.engine.batch_routing"
local core <const> = require "mycorrizal.core"
local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local held_back_records <const> = require "mycorrizal.workflow.failures.held_back_records"
local key_set <const> = require "mycorrizal.workflow.failures.key_set"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local replay_route <const> = require "mycorrizal.workflow.failures.replay_route"
local row_keys <const> = require "mycorrizal.workflow.failures.row_keys"
local row_order <const> = require "mycorrizal.workflow.failures.row_order"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"

local M <const> = {}

local REPLAY_PARTITION <const> = "@again"
local CHUNK_RECORDS <const> = 128 -- The most failed records that one step marks for replay, discards or replays.
local REPLAY_BYTES_MAX <const> = 256 * 1024

local WAS_SPLIT <const> = "this record may repeat the other elements of its list, which a step has already passed on: "
  .. "remove those with `pulse failed edit`, and then retry it again. It had failed with: "
local DISCARDED_CHANGE <const> = "a change was discarded, so its table in the destination can now differ from the "
  .. "source, even after later changes of the row. To repair it, copy the table again with `mycorrizal workflow "
  .. "resync`, or `pulse workflow restart --resync`"

M.PARTITION = REPLAY_PARTITION

-- Calls process(store, chunk, workflows) for each chunk of the keys, and returns the sum of its results. process() adds
-- workflow names to the set `workflows`; their runners are then told to check for records to replay.
local function process_in_chunks(store, keys, process)
  local record_count, workflows = 0, {}
  for first = 1, #keys, CHUNK_RECORDS do
    local key_chunk <const> = table.move(keys, first, math.min(first + CHUNK_RECORDS - 1, #keys), 1, {})
    local chunk_record_count, message, code = process(store, key_chunk, workflows)
    if not chunk_record_count then return nil, message, code end
    record_count = record_count + chunk_record_count
  end
  for workflow in pairs(workflows) do
    local ok, message, code = state_store.notify_replay(store, workflow)
    if not ok then return nil, message, code end
  end
  return record_count
end

-- Marks a single record for replay. It is used if a concurrent change made the batched update of the record fail.
local function mark_one_for_replay(store, key)
  local updated, message, code = store.failed:update(key, function(record)
    if record then record.again = true end
    return record
  end)
  if not updated and code then return nil, message, code end
  return updated and 1 or 0
end

-- Marks records for replay with one request per primary, because separate writes would each wait for the disk.
local function mark_many_for_replay(store, keys, workflows)
  local records, versions, code = store.failed:get_many(keys)
  if not records then return nil, versions, code end
  local updates = {}
  for key, record in pairs(records) do
    record.again, workflows[record.workflow] = true, true
    updates[#updates + 1] = { key, record, if_version = versions[key] }
  end
  local _, message, put_code, failures = store.failed:put_many(updates)
  if put_code and not failures then return nil, message, put_code end
  local marked_count = #updates
  for key, failure in pairs(failures or {}) do
    if failure.code ~= "ECONFLICT" then return nil, failure.message, failure.code end
    local newly_marked_count
    newly_marked_count, message, put_code = mark_one_for_replay(store, key)
    if not newly_marked_count then return nil, message, put_code end
    marked_count = marked_count - 1 + newly_marked_count
  end
  return marked_count
end

--- Marks failed records for replay, and notifies the runners of their workflows.
---@param store { positions: myco.septum, failed: myco.septum }
---@param keys string[]
---@return integer? count The number of records that existed.
---@return string? message
---@return string? code
function M.request_replay(store, keys) return process_in_chunks(store, keys, mark_many_for_replay) end

local function delete_failed_records(store, keys, workflows, outcome)
  local records, message, code = store.failed:get_many(keys)
  if not records then return nil, message, code end
  for _, record in pairs(records) do
    if record.holds or record.row_keys then workflows[record.workflow] = true end
    if row_order.is_change(record.record) and not record.is_outdated then outcome.warning = DISCARDED_CHANGE end
  end
  return store.failed:del_many(keys)
end

--- Deletes failed records, which unblocks later records with the same key.
---@param store { positions: myco.septum, failed: myco.septum }
---@param keys string[]
---@return integer? count The number of records that existed.
---@return string? message After a success, a warning.
---@return string? code
function M.discard(store, keys)
  local outcome <const> = {}
  local count <const>, message, code = process_in_chunks(store, keys, function(_, chunk, workflows)
    return delete_failed_records(store, chunk, workflows, outcome)
  end)
  return count, message or outcome.warning, code
end

-- Returns a source's failed records that are marked for replay or block later ones with their key, oldest first.
local function find_pending(store, workflow, source)
  local pending_records = {}
  for key, record, version in store.failed:scan(workflow .. "/") do
    if (record.again or record.holds or record.row_keys) and record.source == source then
      record.key, record.version = key, version
      record.is_requested, record.again = record.again, record.again or record.is_held
      pending_records[#pending_records + 1] = record
    end
  end
  table.sort(pending_records, function(a, b)
    if a.time_ms ~= b.time_ms then return a.time_ms < b.time_ms end
    return a.key < b.key
  end)
  return pending_records
end

--- Parses a failed record into a batch, in the format in which its source read it.
---@param engine any
---@param record { record: string, found: table?, types: string? }
---@return myco.record.batch?
---@return string? message
---@return string? code
function M.parse_record(engine, record) return dead_letter_queue.parse_records(engine, { record }) end

-- Updates a failed record that has failed again. It keeps its key, and therefore its order. If it has just failed in
-- another branch too, that branch gets a copy.
local function update_failure(store, record, failure)
  local branch <const> = record.edge or failure.edge or failure.step
  record.branch = record.branch or branch
  local is_copy <const> = branch ~= record.branch
  record.again, record.holds = nil, failure.holds or record.holds
  local _, message, code = store.failed:update(record.key .. (is_copy and "/" .. branch or ""), function(stored)
    if is_copy then
      stored = merge_tables(record)
      stored.key, stored.version, stored.branch, stored.is_requested, stored.holds = nil, nil, nil, nil, nil
    end
    if not stored then return nil end
    if failure.step then stored.furthest_step = failure.furthest_step end
    stored.is_warned, stored.was_split = failure.is_warned or stored.is_warned, failure.was_split or stored.was_split
    stored.again, stored.attempts = nil, (stored.attempts or 0) + 1
    stored.reason, stored.step, stored.edge = failure.reason, failure.step or stored.step, failure.edge or stored.edge
    stored.holds, stored.is_held = failure.holds or stored.holds, failure.is_held
    return stored
  end)
  if code then return nil, message, code end
  return true
end

-- Returns a position that is unique to this replay attempt, so that a destination can detect if it is sent twice.
local function replay_position(records)
  if not records[2] then return { key = records[1].key, attempt = (records[1].attempts or 0) + 1 } end
  local attempts_by_key = {}
  for _, record in ipairs(records) do attempts_by_key[record.key] = (record.attempts or 0) + 1 end
  return { records = attempts_by_key }
end

-- Parses failed records into one batch, one row per record. Returns nil if they must be replayed one at a time.
local function parse_group(engine, records)
  local batch, message = dead_letter_queue.parse_records(engine, records)
  if not records[2] then return batch, message end
  return batch and batch:count() + #batch:failures() == #records and batch:origin(1).offset and batch or nil
end

-- Returns whether a failure keeps a record from one of `edges`, and not only from a branch that does not need it.
local function is_on_the_way(run, failure, edges)
  for edge in pairs(replay_route.target_edges(run, failure)) do
    if edges[edge] then return true end
  end
  return false
end

-- Returns whether a retry omits the checks that a second request overrides.
local function is_unchecked(source, record)
  return record.holds ~= nil or record.is_warned or record.step == source.step.name
end

local function deliver_batch(run, source, batch, records, to)
  local last_range <const>, by_offset <const> = source.last_range or {}, {}
  local furthest_steps <const> = replay_route.furthest_steps(run, records[1])
  -- Steps can renumber the rows, but not change their offsets.
  for row, record in ipairs(records[2] and records or {}) do by_offset[batch:origin(row).offset] = record end
  local batch_range = {
    part = REPLAY_PARTITION, to = to, identity = source.step.name, only = replay_route.target_edges(run, records[1]),
    schemas = last_range.schemas, copy_states = last_range.copy_states,
    splits_transaction = last_range.splits_transaction, substitutes = replay_route.substitutes(run, records[1]),
    checks_keys = not is_unchecked(source, records[1]),
  }
  local ok, message, code = batch_routing.route_batch(source.route, batch, batch_range, function(failures)
    for _, failure in ipairs(failures) do
      local updated, err, err_code = true, nil, nil
      if is_on_the_way(run, failure, batch_range.only) then
        local record <const> = by_offset[failure.offset] or records[1]
        failure.furthest_step = furthest_steps[failure.step]
        failure.was_split = (batch_range.split_lines or {})[failure.line]
        if failure.is_warned then failure.reason = failure.reason .. record.reason end
        updated, err, err_code = update_failure(run.store, record, failure)
      end
      if not updated then return nil, err, err_code end
    end
    return true
  end)
  for _, edge in ipairs(source.edges) do
    if ok then ok, message, code = edge:commit(true) end
  end
  return ok, message, code
end

local function replay_group(run, source, records, to)
  local batch, message = parse_group(run.engine, records)
  if not batch and records[2] then
    for _, record in ipairs(records) do
      local ok, err, code = replay_group(run, source, { record })
      if not ok then return nil, err, code end
    end
    return true
  elseif not batch then
    local record = records[1]
    return update_failure(run.store, record, { reason = message, edge = record.edge, holds = record.holds })
  end
  local ok, code
  ok, message, code = deliver_batch(run, source, batch, records, to or replay_position(records))
  if not ok then return nil, message, code end
  local keys = {}
  for _, record in ipairs(records) do
    record.is_done = record.again -- A record that failed again has had its `again` flag cleared.
    keys[#keys + 1] = record.is_done and record.key or nil
  end
  core.fault "workflow.again"
  if keys[1] then ok, message, code = run.store.failed:del_many(keys) end
  if not ok then return nil, message, code end
  return true
end

-- Finishes a replay that the last run began. It resends the same batch, so that destinations can detect the duplicate.
local function finish_last_replay(run, source, pending_records)
  for _, edge in ipairs(source.edges) do
    local written_position = edge.written[REPLAY_PARTITION]
    local in_flight = {}
    for _, record in ipairs(written_position and written_position.records and pending_records or {}) do
      local was_in_flight = record.again and not record.is_done
        and written_position.records[record.key] == (record.attempts or 0) + 1
      in_flight[#in_flight + 1] = was_in_flight and record or nil
    end
    local ok, message, code = true, nil, nil
    if in_flight[1] then ok, message, code = replay_group(run, source, in_flight, written_position) end
    if not ok then return nil, message, code end
  end
  return true
end

-- Returns the keys (key_set.lua) by which a record must keep its order with other failed records.
local function ordering_keys(record)
  local keys <const>, held_key <const> = {}, record.holds
  for i, key in ipairs(record.row_keys or {}) do keys[i] = ("%s\n%s"):format(record.edge, key) end
  keys[#keys + 1] = held_key and table.concat({ record.edge, held_key.key, table.unpack(held_key.fields) }, "\0")
  return keys
end

-- Returns why a record must not be retried, or nil. The second result is true if a further request overrides that.
local function refusal_of(run, source, record)
  if record.is_outdated then return record.reason end
  if (record.size or 0) > #record.record then
    return "only the beginning of this record is stored: replace it with `pulse failed edit`, or discard it"
      .. (row_order.is_change(record.record) and " and copy its table again with `resync`" or "")
  end
  local edges <const> = replay_route.target_edges(run, record)
  if not next(edges) then return ("the workflow no longer has the destination %s"):format(record.edge or "") end
  local is_untracked <const> = source.step.side.tells_changes and not record.row_keys and not record.holds
  for edge in pairs(is_untracked and row_order.is_change(record.record) and edges or {}) do
    if row_keys.applies_changes(edge.step) then
      return "this change may be outdated, because later changes of its row were not held back: discard it, and copy "
        .. "the table again with `resync`"
    end
  end
  if record.row_keys or is_unchecked(source, record) or not replay_route.was_split(run, record) then return nil end
  return WAS_SPLIT .. record.reason, true
end

---@class myco.workflow.replay_group Records that are replayed in one batch.
---@field private size integer
---@field private keys myco.workflow.key_set The keys in the group. A later record with one of them must wait.

-- Returns whether a record can be replayed with `group`: it needs the same path and format, and must be one line.
local function can_join_group(run, group, record, keys)
  local first = group[1]
  if not first then return true end
  for _, step in ipairs(run.plan.steps) do
    if step.kind == "tag" then return false end -- Each record has its own substitute for this step.
  end
  return #group < CHUNK_RECORDS and group.size + #record.record <= REPLAY_BYTES_MAX
    and not group.keys:overlapping(keys)[1]
    and (first.furthest_step or first.step) == (record.furthest_step or record.step)
    and first.is_warned == record.is_warned and (first.holds == nil) == (record.holds == nil)
    and first.edge == record.edge and deep_equal(first.found, record.found)
    and not (first.record .. record.record):find "[\r\n]"
end

--- Replays the failed records that were marked for replay since the last call. It runs between two source batches.
---@param run table
---@param source table
---@return true?
---@return string? message
---@return string? code
function M.replay_marked(run, source)
  local replay_counter, message, code = run.store.positions:get("@again/" .. run.name)
  if replay_counter == nil and code then return nil, message, code end
  if replay_counter == source.again then return true end
  -- `blocked_keys` holds the keys whose records must wait, because an earlier record with that key is still failed.
  local pending_records, blocked_keys = find_pending(run.store, run.name, source.step.name), key_set.new()
  local group = { size = 0, keys = key_set.new() } ---@type any
  local function flush_group()
    local records = group ---@type any
    group = { size = 0, keys = key_set.new() }
    if not records[1] then return true end
    local ok, err, err_code = replay_group(run, source, records)
    for _, record in ipairs(records) do
      if not record.again then blocked_keys:put(record, ordering_keys(record)) end
    end
    return ok, err, err_code
  end
  local ok = true ---@type any
  if source.again == nil then ok, message, code = finish_last_replay(run, source, pending_records) end
  local function add_record(record)
    local keys <const> = ordering_keys(record)
    if record.again and not can_join_group(run, group, record, keys) then
      local is_sent, err, err_code = flush_group()
      if not is_sent then return nil, err, err_code end
    end
    local refusal, is_warned
    if record.again then refusal, is_warned = refusal_of(run, source, record) end
    if record.again and not refusal and not blocked_keys:overlapping(keys)[1] then
      group[#group + 1], group.size = record, group.size + #record.record
      group.keys:put(record, keys)
      return true
    end
    blocked_keys:put(record, keys)
    if refusal then
      run.options.log("warn", ("the failed record %s is not retried: see `pulse failed show`"):format(record.key))
      return update_failure(run.store, record, { reason = refusal, is_warned = is_warned })
    end
    if not record.is_requested or not record.again then return true end
    local reason <const> = record.holds and held_back_records.blocked_record_reason(record.holds) or row_order.HELD_BACK
    return update_failure(run.store, record, { reason = reason, is_held = not record.holds or nil })
  end
  for _, record in ipairs(pending_records) do
    if ok and not record.is_done then ok, message, code = add_record(record) end
  end
  if ok then ok, message, code = flush_group() end
  if not ok then return nil, message, code end
  for _, edge in ipairs(source.edges) do
    edge.rejections:rebuild()
    edge.order:rebuild()
  end
  source.again = replay_counter -- Mark this replay as done last, so that an error makes the next call repeat it.
  return true
end

return M
