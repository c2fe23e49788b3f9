-- Presents a single-partition stream as a JetStream stream. Sequence numbers are the partition's offsets. The key-value
-- bucket NAME is the stream KV_NAME, with one subject per key, and with offsets as its revisions.

local api_errors <const> = require "nats.api_errors"
local core <const> = require "mycorrizal.core"
local msgpack <const> = require "mycorrizal.msgpack"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = api_errors.must, api_errors.raise

local DELETED_LISTED_MAX <const> = 16384 -- The maximum number of deleted sequences that a response lists.
local OFFSET_MAX <const> = (1 << 48) - 1
local INDEXED_MAX <const> = 100000 -- Above this many messages, num_subjects is omitted, to avoid building an index.
local MESSAGE_BYTES_MAX <const> = 8 * 1024 * 1024
local TOTAL_SUBJECT_BYTES_MAX <const> = 65535
local KEEP_BY_RETENTION <const> = { limits = "newest", interest = "interest", workqueue = "queue" }

---@class nats.stream: nats.source
---@field stream myco.stream
local Stream <const> = { DEFAULT_CONFIG = {} }
Stream.__index = Stream

--- Raises an error unless an ordinary stream may store these subjects.
---@param subjects string[]
function Stream.check_subjects(subjects)
  if #table.concat(subjects, " ") > TOTAL_SUBJECT_BYTES_MAX then
    raise("stream_config", "the subjects of the stream exceed %d bytes in total: use wildcards",
      TOTAL_SUBJECT_BYTES_MAX)
  end
  for _, subject in ipairs(subjects) do
    if subject:find "[^.][*>]" or subject:find "[*>][^.]" then
      raise("stream_config", "in the stream's subject %s, a wildcard must be a whole token", subject)
    end
    local first_token <const> = subject:match "^[^.]*"
    local is_api <const> = first_token == "$JS" and not subject:find "^%$JS%.EVENT%." or first_token == "$KV"
    if first_token:find "^_" or is_api or wire.overlaps_any({ subject }, "$JS.API.INFO") then
      raise("stream_config", "the subject %s overlaps subjects that are reserved for JetStream or the cluster", subject)
    end
  end
end

--- Validates a JetStream configuration, and converts it to the options that only streams (and not septa) have.
---@param config table
---@param node myco.node
---@param existing nats.source?
---@return table
function Stream.config_to_options(config, node, existing)
  if config.discard_new_per_subject and (config.discard ~= "new" or config.max_msgs_per_subject < 1) then
    raise("stream_config", "discard_new_per_subject requires discard 'new' and max_msgs_per_subject")
  end
  if config.allow_rollup_hdrs and config.deny_purge then
    raise("stream_config", "allow_rollup_hdrs cannot be combined with deny_purge")
  end
  local has_new_retention <const> = existing and existing.config.retention ~= config.retention
  -- Unless its retention changes, a stream keeps its `keep` option: leaving "unread" could delete messages.
  local keep_option <const> = existing and not has_new_retention and existing.options.keep
    or config.retention ~= "limits" and unindexed.lacks_subject_index(node) and "unread"
      or KEEP_BY_RETENTION[config.retention]
  if keep_option == "unread" and config.discard == "old" and math.max(config.max_msgs, config.max_bytes) > 0 then
    raise("stream_config", "a stream with keep=unread and a limit does not support discard 'old': use discard 'new'")
  end
  return {
    keep = keep_option,
    eviction = config.discard == "new" and "none" or "auto",
    dedupe = wire.format_ms(wire.ns_to_ms(config.duplicate_window)),
    per_subject = math.max(config.max_msgs_per_subject, 0), rollup = config.allow_rollup_hdrs and "yes" or "no",
    subject_eviction = config.discard_new_per_subject and "none" or "auto",
    message_size = math.min(math.max(config.max_msg_size, 0), MESSAGE_BYTES_MAX), first_offset = config.first_seq,
    marker_ttl = wire.format_ms(wire.ns_to_ms(config.subject_delete_marker_ttl or 0)),
  }
end

--- Updates `config` from the stream's options.
---@param options table<string, string>
---@param config table
function Stream.update_config(options, config)
  local dedupe_ms <const> = math.tointeger(text.duration_ms(options.dedupe))
  if dedupe_ms > 0 then config.duplicate_window = wire.ms_to_ns(dedupe_ms) end
  config.discard = options.eviction == "none" and "new" or "old"
  config.max_msgs_per_subject = wire.to_jetstream_limit(math.tointeger(options.per_subject))
  config.max_msg_size = wire.to_jetstream_limit(text.size_bytes(options.message_size))
  config.allow_rollup_hdrs = options.rollup == "yes" or nil
  config.discard_new_per_subject = options.subject_eviction == "none" or nil
  local marker_ms <const> = math.tointeger(text.duration_ms(options.marker_ttl))
  config.subject_delete_marker_ttl = marker_ms > 0 and wire.ms_to_ns(marker_ms) or nil
  config.first_seq = options.first_offset ~= "0" and math.tointeger(options.first_offset) or nil
  for retention, keep in pairs(KEEP_BY_RETENTION) do
    if options.keep == keep then config.retention = retention end
  end
  if options.keep == "unread" and config.retention == "limits" then config.retention = "interest" end
end

---@param source nats.source
---@return nats.stream
function Stream.open(source)
  local self <const> = setmetatable(source, Stream) --[[@as nats.stream]]
  self.stream = must(source.node.cytoplasm:stream(source.record.name))
  return self
end

---@param msg myco.delivery
---@return nats.entry
function Stream.to_entry(msg)
  return {
    subject = msg.subject, data = msg.data, headers = wire.encode_headers(msg.headers), offset = msg.offset,
    time_ms = msg.time_ms,
  }
end

--- Returns the stream's only partition, as stream:info() describes it.
---@param group string? If given, the result may omit all other consumer groups.
---@return table
function Stream:partition_info(group)
  return (msgpack.unpack((must(task.await(core.stream_group_info, self.stream.handle, group, 0, 0)))))
end

--- Like stream:select(), but returns undecoded payloads. The filter must be a list.
---@param query table
---@return table
function Stream:select(query)
  if unindexed.lacks_subject_index(self.node) then return unindexed.select(self.stream, query) end
  query.bytes = true
  return must(self.stream:select(query))
end

local function count_messages(self, query)
  return unindexed.lacks_subject_index(self.node) and unindexed.count(self.stream, query)
    or must(self.stream:count(query))
end

local function last_message(self, filters) return self:select { filter = filters, reverse = true, count = 1 }[1] end

-- Returns the last message, or nil if its file is lost, so that one damaged stream does not break the list of streams.
local function last_readable_message(self)
  if unindexed.lacks_subject_index(self.node) then return last_message(self, {}) end
  local page <const>, message <const>, code <const> = self.stream:select { reverse = true, count = 1, bytes = true }
  if code ~= "ECORRUPT" then return must(page, message, code)[1] end
end

--- Returns the number of messages after `offset` that the consumer's filters select.
---@param consumer nats.consumer
---@param offset integer
---@return integer
function Stream:count_pending(consumer, offset)
  local latest_at <const> = consumer.latest_at and consumer.latest_at > offset and consumer.latest_at or nil
  return count_messages(self, { filter = consumer.filters, first = offset + 1, latest_at = latest_at })
end

--- Returns one message, selected by seq, last_by_subj or next_by_subj.
---@param query table
---@return nats.entry?
function Stream:get(query)
  local msg
  if query.last_by_subj then
    msg = last_message(self, { query.last_by_subj })
  else
    local last_offset <const> = not query.next_by_subj and query.seq or nil
    msg = self:select { filter = { query.next_by_subj }, first = query.seq or 1, last = last_offset, count = 1 }[1]
  end
  return msg and Stream.to_entry(msg)
end

--- Returns the offset of the first message that is not older than `time`.
---@param time string an RFC 3339 timestamp
---@return integer?
function Stream:offset_at(time)
  local time_ms <const> = math.max(text.read_time(time) or 0, 0)
  local at <const> = text.unix_time_ms(time_ms) == time_ms and time_ms or time_ms / 1000 -- A small `at` is in seconds.
  local page <const> = must(self.stream:read { at = at, count = 1, bytes = true })
  return page[1] and page[1].offset
end

-- Lists the deleted offsets by bisecting the range, without reading any message.
local function list_deleted_offsets(self, first, last, deleted)
  if #deleted >= DELETED_LISTED_MAX then return deleted end
  local present_count <const>, middle <const> = count_messages(self, { first = first, last = last }),
    (first + last) // 2
  if present_count == 0 then
    for offset = first, math.min(last, first + DELETED_LISTED_MAX - #deleted - 1) do deleted[#deleted + 1] = offset end
  elseif present_count <= last - first then
    list_deleted_offsets(self, first, middle, deleted)
    list_deleted_offsets(self, middle + 1, last, deleted)
  end
  return deleted
end

---@param params table the fields of a STREAM.INFO request
---@return table
function Stream:state(params)
  local partition <const>, last <const> = self:partition_info(), last_readable_message(self)
  local offset_span <const> = partition.last + 1 - partition.first
  local message_count <const> = partition.messages or offset_span
  local state <const> = {
    messages = message_count, bytes = message_count > 0 and partition.bytes + partition.stored or 0,
    first_seq = partition.last > 0 and partition.first or 0, first_ts = wire.format_time(partition.first_ms),
    last_seq = partition.last, last_ts = wire.format_time(last and last.time_ms or 0),
    num_deleted = offset_span - message_count,
  }
  if params.deleted_details and state.num_deleted > 0 then
    state.deleted = list_deleted_offsets(self, partition.first, partition.last, {})
  end
  -- Counting subjects reads the whole stream, so for a large or partly on-disk stream it is done only on request.
  local is_count_cheap <const> = text.size_bytes(self.options.memory) == 0
    and not unindexed.lacks_subject_index(self.node)
    and (state.messages <= INDEXED_MAX or self.config.max_msgs_per_subject > 0)
  if last and (params.subjects_filter or is_count_cheap) then
    -- Without subjects_filter, only the total is needed. The total ignores the filter, so a dummy filter is passed.
    local subjects <const>, total <const>, code <const> =
      self.stream:count_subjects { filter = params.subjects_filter or "_none" }
    if not subjects and code == "ECORRUPT" and not params.subjects_filter then return state end
    state.num_subjects = select(2, must(subjects, total, code))
    state.subjects = params.subjects_filter and next(subjects) and subjects or nil
  end
  return state
end

--- Returns the offset after which a new consumer starts.
---@param config table
---@param filters string[]
---@return integer before
---@return integer? latest_at Up to this offset, the consumer receives only the last message of each subject.
function Stream:offset_before_start(config, filters)
  local partition <const>, policy <const> = self:partition_info(), config.deliver_policy
  if policy == "last_per_subject" then
    if unindexed.lacks_subject_index(self.node) then
      raise("consumer_config", "last_per_subject: upgrade all nodes first")
    end
    return partition.first - 1, partition.last
  end
  if policy == "all" then return partition.first - 1 end
  if policy == "by_start_sequence" then
    return math.max(math.min(config.opt_start_seq, OFFSET_MAX), partition.first) - 1
  end
  local first_offset
  if policy == "last" then first_offset = (last_message(self, filters) or {}).offset end
  if policy == "by_start_time" then first_offset = self:offset_at(config.opt_start_time) end
  return first_offset and first_offset - 1 or partition.last
end

--- Purges the selected messages, and returns their number.
---@param request table the fields of a STREAM.PURGE request: seq, keep and filter
---@return integer
function Stream:purge(request)
  local last_offset = math.min((request.seq or math.maxinteger) - 1, OFFSET_MAX)
  if request.filter and request.filter ~= ">" then
    return must(self.stream:purge { filter = request.filter, last = last_offset, keep = request.keep })
  end
  local partition <const> = self:partition_info()
  local has_gaps <const> = partition.messages and partition.messages <= partition.last - partition.first
    or self.metadata and self.metadata.deleted
  last_offset = math.min(last_offset, partition.last)
  if request.keep and has_gaps then return must(self.stream:purge { last = last_offset, keep = request.keep }) end
  last_offset = last_offset - (request.keep or 0) -- Without gaps, trim() suffices, and it drops whole segment files.
  if last_offset < partition.first then return 0 end
  local purged_count <const> = count_messages(self, { last = last_offset })
  must(self.stream:trim(last_offset + 1))
  return purged_count
end

---@param offset integer
function Stream:delete_message(offset, erases)
  local ok <const>, message <const>, code <const> =
    task.await(erases and core.stream_erase or core.stream_drop, self.stream.handle, 0, offset, 0)
  if code == "ENOTFOUND" then raise "no_sequence" end
  must(ok, message, code)
end

--- Waits up to a second for the stream to delete the messages that exceed its newly lowered limits.
function Stream:wait_for_trimming()
  local config <const> = self.config
  for _ = 1, config.discard == "old" and 40 or 0 do
    local partition <const> = self:partition_info()
    local message_count <const> = partition.messages or 0
    local exceeds_limits <const> = config.max_msgs > 0 and message_count > config.max_msgs
      or config.max_bytes > 0 and partition.bytes > config.max_bytes
    if not exceeds_limits or message_count == 0 or partition.stored > 0 then return end
    task.sleep "25ms"
  end
end

function Stream:delete() must(self.node.cytoplasm:delete_stream(self.record.name)) end

return Stream
