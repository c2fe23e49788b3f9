-- Replays failed records on request (`pulse failed retry`). They pass through the steps again in their original order,
-- and are written only to the destinations that lack them.
--
--     failed    "orders/1/0000000000004711/000003"   { record =, reason =, again = true }
--     positions "@again/orders"                      counts the requests; the runner polls it once per second
--
-- Records are replayed in batches in a partition of their own, so that a lost acknowledgement does not cause
-- duplicates. A record waits for the outcome of the previous record with the same key.

local batch_routing <const> = require "mycorrizal.workflow.engine.batch_routing"
local core <const> = require "mycorrizal.core"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local held_back_records <const> = require "mycorrizal.workflow.failures.held_back_records"
local hive_partitions <const> = require "mycorrizal.connector.hive_partitions"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local typed_json <const> = require "mycorrizal.connector.typed_json"

local M <const> = {}

local REPLAY_PARTITION <const> = "@again"
local CHUNK_RECORDS <const> = 128 -- The most failed records that one step marks for replay, discards or replays.
local REPLAY_BYTES_MAX <const> = 256 * 1024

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

local function delete_failed_records(store, keys, workflows)
  local records, message, code = store.failed:get_many(keys)
  if not records then return nil, message, code end
  for _, record in pairs(records) do
    if record.holds then workflows[record.workflow] = true end
  end
  return store.failed:del_many(keys)
end

--- Deletes failed records, which unblocks later records with the same key.
---@param store { positions: myco.septum, failed: myco.septum }
---@param keys string[]
---@return integer? count The number of records that existed.
---@return string? message
---@return string? code
function M.discard(store, keys) return process_in_chunks(store, keys, delete_failed_records) end

-- Returns a source's failed records that are marked for replay or block later ones with their key, oldest first.
local function find_pending(store, workflow, source)
  local pending_records = {}
  for key, record, version in store.failed:scan(workflow .. "/") do
    if (record.again or record.holds) and record.source == source then
      record.key, record.version = key, version
      pending_records[#pending_records + 1] = record
    end
  end
  table.sort(pending_records, function(a, b)
    if a.time_ms ~= b.time_ms then return a.time_ms < b.time_ms end
    return a.key < b.key
  end)
  return pending_records
end

-- Parses failed records of one format into a batch, one row per record.
local function parse_records(engine, records)
  local format <const>, lines <const> = records[1].found or { format = "jsonl", options = {} }, {}
  local has_types = false
  for i, record in ipairs(records) do
    lines[i], has_types = typed_json.join(record.record, record.types), has_types or record.types ~= nil
  end
  local parser, message, code = engine:parser(format.format, format.options)
  if not parser then return nil, message, code end
  local batch = engine:batch()
  local ok
  ok, message, code = batch:fill(table.concat(lines, "\n") .. "\n")
  if ok then ok, message, code = parser:parse(batch, true) end
  if ok and format.partitioned_path then
    ok, message, code = hive_partitions.add_fields(engine, batch, format.partitioned_path)
  end
  if not ok then return nil, message, code end
  if has_types then batch:restore_types() end
  return batch
end

--- Parses a failed record into a batch, in the format in which its source read it.
---@param engine any
---@param record { record: string, found: table?, types: string? }
---@return myco.record.batch?
---@return string? message
---@return string? code
function M.parse_record(engine, record) return parse_records(engine, { record }) end

--- Returns the destinations to replay a failed record to: the one that rejected it, or all after the step that failed.
---@param run { plan: myco.workflow.plan, edges: myco.workflow.edge[] }
---@param record table
---@return table<myco.workflow.edge, true>
function M.target_edges(run, record)
  local failed_step
  for _, step in ipairs(run.plan.steps) do
    if step.name == record.step then failed_step = step end
  end
  local reached_steps = {}
  local function visit_step(step)
    reached_steps[step] = true
    for _, successor in ipairs(step.next) do visit_step(successor) end
  end
  if failed_step then visit_step(failed_step) end
  local edges = {}
  for _, edge in ipairs(run.edges) do
    local step <const> = edge.step.origin or edge.step.shared and edge.step.shared.step or edge.step
    edges[edge] = record.edge == edge.id or not record.edge and (not failed_step or reached_steps[step]) or nil
  end
  return edges
end

-- Updates a failed record that has failed again. It keeps its key, and therefore its order.
local function update_failure(store, record, failure)
  record.again, record.holds = nil, failure.holds or record.holds
  local _, message, code = store.failed:update(record.key, function(stored)
    if not stored then return nil end
    stored.again, stored.attempts = nil, (stored.attempts or 0) + 1
    stored.reason, stored.step, stored.edge = failure.reason, failure.step or stored.step, failure.edge
    stored.holds = failure.holds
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
  local batch, message = parse_records(engine, records)
  if not records[2] then return batch, message end
  return batch and batch:count() + #batch:failures() == #records and batch or nil
end

local function deliver_batch(run, source, batch, records, to)
  local batch_range = {
    part = REPLAY_PARTITION, to = to, identity = source.step.name, only = M.target_edges(run, records[1]),
  }
  local ok, message, code = batch_routing.route_batch(source.route, batch, batch_range, function(failures)
    for _, failure in ipairs(failures) do
      local updated, err, err_code = update_failure(run.store, records[failure.row or 1], failure)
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

local function ordering_key(record)
  local held_key = record.holds
  return held_key and table.concat({ record.edge, held_key.key, table.unpack(held_key.fields) }, "\0")
end

---@class myco.workflow.replay_group Records that are replayed in one batch.
---@field private size integer
---@field private keys table<string, true> The keys in the group. A later record with one of them must wait.

-- Returns whether a record can be replayed with `group`: it needs the same path and format, and must be one line.
local function can_join_group(group, record, key)
  local first = group[1]
  if not first then return true end
  return #group < CHUNK_RECORDS and group.size + #record.record <= REPLAY_BYTES_MAX and not (key and group.keys[key])
    and first.step == record.step and first.edge == record.edge and deep_equal(first.found, record.found)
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
  local pending_records, blocked_keys = find_pending(run.store, run.name, source.step.name), {}
  local group = { size = 0, keys = {} } ---@type any
  local function flush_group()
    local records = group ---@type any
    group = { size = 0, keys = {} }
    if not records[1] then return true end
    local ok, err, err_code = replay_group(run, source, records)
    for _, record in ipairs(records) do
      if not record.again and ordering_key(record) then blocked_keys[ordering_key(record)] = true end
    end
    return ok, err, err_code
  end
  local ok = true ---@type any
  if source.again == nil then ok, message, code = finish_last_replay(run, source, pending_records) end
  local function add_record(record)
    local key = ordering_key(record)
    if record.again and not can_join_group(group, record, key) then
      local is_sent, err, err_code = flush_group()
      if not is_sent then return nil, err, err_code end
    end
    if record.again and blocked_keys[key] then
      local reason <const> = held_back_records.blocked_record_reason(record.holds)
      return update_failure(run.store, record, { reason = reason, edge = record.edge, holds = record.holds })
    elseif record.again then
      group[#group + 1], group.size = record, group.size + #record.record
    end
    if key then (record.again and group.keys or blocked_keys)[key] = true end
    return true
  end
  for _, record in ipairs(pending_records) do
    if ok and not record.is_done then ok, message, code = add_record(record) end
  end
  if ok then ok, message, code = flush_group() end
  if not ok then return nil, message, code end
  for _, edge in ipairs(source.edges) do edge.rejections:rebuild() end
  source.again = replay_counter -- Mark this replay as done last, so that an error makes the next call repeat it.
  return true
end

return M
