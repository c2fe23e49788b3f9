-- Copies a Redis stream with its consumer groups, including their consumers, positions and pending entries.

local core <const> = require "mycorrizal.core"
local redis_source <const> = require "mycorrizal.import.redis_source"

local M <const> = {}

local PAGE_SIZE <const> = 1000

local function parse_group(list)
  local group <const> = redis_source.pairs_to_table(list)
  for i, consumer in ipairs(group.consumers) do group.consumers[i] = redis_source.pairs_to_table(consumer).name end
  return group
end

-- Reads a stream's state and first `count` entries atomically. Increases `count` if a group has more pending entries.
local function read_stream_state(database, key, count)
  local reply <const> = database:pipeline { { "XINFO", "STREAM", key, "FULL", "COUNT", count } }[1]
  if redis_source.error_text(reply) then return nil, reply.err end
  local stream_state <const>, pending_max = redis_source.pairs_to_table(reply), 0
  for i, group in ipairs(stream_state.groups) do
    stream_state.groups[i] = parse_group(group)
    pending_max = math.max(pending_max, stream_state.groups[i]["pel-count"])
  end
  if pending_max > count then return read_stream_state(database, key, pending_max + PAGE_SIZE) end
  return stream_state
end

-- Returns a hash of the parts of a stream's state whose changes CLIENT TRACKING does not report.
local function fingerprint_state(state)
  local parts <const> = { state["last-generated-id"], state["entries-added"] or 0, state["max-deleted-entry-id"] or "" }
  for _, group in ipairs(state.groups) do
    parts[#parts + 1] = ("%q %s %s"):format(group.name, group["last-delivered-id"], group["entries-read"])
    for _, name in ipairs(group.consumers) do parts[#parts + 1] = ("%q"):format(name) end
    for _, pending in ipairs(group.pending) do parts[#parts + 1] = ("%s %q %d %d"):format(table.unpack(pending)) end
  end
  return core.hash(table.concat(parts, "\n"))
end

--- Returns whether a stream's consumer groups have changed since it was copied.
---@param database myco.import.database
---@param key string
---@return boolean
function M.has_changed(database, key)
  local stream_state <const> = read_stream_state(database, key, 1)
  return not stream_state or fingerprint_state(stream_state) ~= database.streams[key]
end

-- Pads an ID such as "1735027200000-12", so that string order equals ID order. Each part has up to 20 digits.
local function sort_key(id) return ("%20s%20s"):format(id:match "^(%d+)%-(%d+)$") end

local function iterate_entries(database, key, state)
  local page, index, total = state.entries, 0, 0
  return function()
    if index == #page and index > 0 and total < state.length then
      local command <const> = { "XRANGE", key, "(" .. page[index][1], state["last-generated-id"], "COUNT", PAGE_SIZE }
      page, index = database:pipeline { command }[1], 0
      if redis_source.error_text(page) then database:reject_key(key, page.err) end
    end
    index, total = index + 1, total + 1
    return not database.target.rejected[key] and page[index] or nil
  end
end

-- Returns the IDs that are pending in any group, in descending order.
local function pending_entry_ids(state)
  local ids <const>, sort_keys <const> = {}, {}
  for _, group in ipairs(state.groups) do
    for _, pending in ipairs(group.pending) do
      if not sort_keys[pending[1]] then ids[#ids + 1], sort_keys[pending[1]] = pending[1], sort_key(pending[1]) end
    end
  end
  table.sort(ids, function(a, b) return sort_keys[a] > sort_keys[b] end)
  return ids
end

-- Copies the entries. XCLAIM needs an entry to exist, so a deleted but unacknowledged entry gets a temporary
-- placeholder. Returns the number of real entries, and the IDs of the placeholders that follow the first real entry.
local function copy_stream_entries(database, key, state)
  local target <const>, pending <const>, count, placeholders = database.target, pending_entry_ids(state), 0, {}
  local function add_placeholders_before(id)
    while pending[1] and (not id or sort_key(pending[#pending]) <= sort_key(id)) do
      local pending_id <const> = table.remove(pending)
      if pending_id ~= id then target:put(key, { "XADD", key, pending_id, "", "" }) end
      if pending_id ~= id and count > 0 then placeholders[#placeholders + 1] = pending_id end
    end
  end
  for entry in iterate_entries(database, key, state) do
    add_placeholders_before(entry[1])
    target:put(key, table.move(entry[2], 1, #entry[2], 4, { "XADD", key, entry[1] }))
    count = count + 1
  end
  add_placeholders_before(nil)
  return count, placeholders
end

-- Appends an option unless its value is missing, as some counters are in servers before Redis 7.
local function add_option(command, option, value)
  if value then table.move({ option, value }, 1, 2, #command + 1, command) end
  return command
end

local function create_consumer_group(target, key, group)
  local name <const> = group.name
  target:put(key,
    add_option({ "XGROUP", "CREATE", key, name, group["last-delivered-id"] }, "ENTRIESREAD", group["entries-read"]))
  for _, consumer in ipairs(group.consumers) do target:put(key, { "XGROUP", "CREATECONSUMER", key, name, consumer }) end
  for _, pending in ipairs(group.pending) do
    local id <const>, consumer <const>, at_ms <const>, count <const> = table.unpack(pending)
    target:put(key, { "XCLAIM", key, name, consumer, 0, id, "TIME", at_ms, "RETRYCOUNT", count, "FORCE", "JUSTID" })
  end
end

--- Copies a stream to the target, where its key must not exist.
---@param database myco.import.database
---@param key string
function M.copy_stream(database, key)
  local stream_state <const>, message = read_stream_state(database, key, PAGE_SIZE)
  if not stream_state then return database:reject_key(key, message --[[@as string]]) end
  local target <const> = database.target
  target:put(key, { "XGROUP", "CREATE", key, "none", "0", "MKSTREAM" }) -- Creates the stream even if it is empty.
  target:put(key, { "XGROUP", "DESTROY", key, "none" })
  local entry_count <const>, placeholders <const> = copy_stream_entries(database, key, stream_state)
  for _, group in ipairs(stream_state.groups) do create_consumer_group(target, key, group) end
  for _, id in ipairs(placeholders) do target:put(key, { "XDEL", key, id }) end
  target:put(key, { "XTRIM", key, "MAXLEN", entry_count })
  local xsetid_command <const> = { "XSETID", key, stream_state["last-generated-id"] }
  add_option(xsetid_command, "ENTRIESADDED", stream_state["entries-added"])
  target:put(key, add_option(xsetid_command, "MAXDELETEDID", stream_state["max-deleted-entry-id"]))
  if (stream_state["iids-tracked"] or 0) > 0 then
    database.dropped[key] = "the idempotency IDs of a stream (XADD IDMP) are not supported"
  end
  database.streams[key] = fingerprint_state(stream_state)
end

return M
