-- Parses and validates a stream's configuration: the rules between its fields, and which fields an update may change.

local api_errors <const> = require "nats.api_errors"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local pedantic <const> = require "nats.pedantic"
local publish_settings <const> = require "nats.publish_settings"
local request_fields <const> = require "nats.request_fields"
local stream <const> = require "nats.stream"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local raise <const> = api_errors.raise

local M <const> = {}

local IMMUTABLE_FIELDS <const> = { "storage", "first_seq", "allow_msg_counter" }
local IRREVERSIBLE_FLAGS <const> = { "sealed", "deny_delete", "deny_purge", "allow_msg_ttl", "allow_msg_schedules" }
local FIELDS_FORBIDDEN_IN_BUCKETS <const> = { "subject_transform", "allow_msg_schedules" }
local FORBIDDEN_SEPTUM_FIELDS <const> = {
  "republish", "subject_delete_marker_ttl", "sealed", "no_ack", "first_seq", "allow_msg_counter", "allow_atomic",
  "allow_batched",
}
local ALWAYS_REPORTED_FLAGS <const> = {
  "sealed", "deny_delete", "deny_purge", "allow_rollup_hdrs", "allow_direct", "mirror_direct", "allow_msg_ttl",
}
-- The JetStream settings that also exist for a stream or bucket created outside JetStream, and so can be compared.
local COMMON_FIELDS <const> = { "max_age", "max_msgs", "max_bytes" }
local STREAM_ONLY_FIELDS <const> = {
  "discard", "discard_new_per_subject", "max_msgs_per_subject", "max_msg_size", "allow_rollup_hdrs",
}

local function forbid_fields(config, names, where)
  for _, name in ipairs(names) do
    if config[name] then raise("stream_config", "%s is not supported %s", name, where) end
  end
end

-- Validates `republish`. The destination must start with a literal token, so that it cannot reach internal subjects.
local function check_republish(request, config)
  local destinations <const> = publish_settings.destination_pattern(config.republish)
  if destinations:find "^[_$*>]" then
    raise("stream_config", "republish: dest must not begin with _, $ or a wildcard")
  end
  if wire.overlaps_any(config.subjects, destinations) then
    raise("stream_config", "republish: dest must not overlap the stream's subjects")
  end
  if request.source and not request_fields.first_difference(request.source.config, config, { "republish" }) then
    return
  end
  request:authorize "read"
  request:authorize("write", destinations, "cytoplasm")
end

local function check_counter_stream_config(config)
  forbid_fields(config, { "allow_msg_ttl", "allow_msg_schedules" }, "with allow_msg_counter")
  if config.discard == "new" or config.retention ~= "limits" then
    raise("stream_config", "allow_msg_counter requires discard 'old' and retention 'limits'")
  end
end

--- Validates a stream's new configuration, and sets the fields whose values follow from other fields.
---@param request nats.request
---@param config table
---@param is_septum boolean
function M.validate_and_fill(request, config, is_septum)
  if config.mirror_direct then raise "mirror_direct" end
  if request.system == "mycel" then forbid_fields(config, FIELDS_FORBIDDEN_IN_BUCKETS, "in a key-value bucket") end
  if is_septum then forbid_fields(config, FORBIDDEN_SEPTUM_FIELDS, "in a bucket that is a septum") end
  if config.allow_msg_schedules then forbid_fields(config, { "subject_transform", "republish" }, "with schedules") end
  if config.persist_mode == "async" then forbid_fields(config, { "allow_atomic" }, "with persist_mode 'async'") end
  if config.persist_mode == "default" then config.persist_mode = nil end
  if config.subject_delete_marker_ttl then config.allow_msg_ttl = true end
  if config.subject_delete_marker_ttl or config.allow_msg_schedules then
    config.allow_rollup_hdrs, config.deny_purge = true, nil
  end
  if config.allow_msg_counter then check_counter_stream_config(config) end
  if config.sealed then
    if not request.source then raise("stream_config", "a new stream cannot be sealed") end
    config.max_age, config.discard, config.allow_rollup_hdrs = 0, "new", nil
    config.deny_delete, config.deny_purge = true, true
  end
  local has_settings <const> = not is_septum and publish_settings.compile(config) ~= ""
    or config.subject_transform or config.republish
  if (has_settings or config.compression ~= "none" or config.persist_mode or config.consumer_limits or config.placement)
    and unindexed.lacks_subject_index(request.jetstream.node) then
    raise("stream_config", "this configuration needs the feature subject_index: upgrade all nodes first")
  end
  if config.republish and config.republish.dest ~= "" then check_republish(request, config) end
end

local function check_kv_config(request, config)
  local subject <const> = ("$KV.%s.>"):format(request.internal_name)
  if #config.subjects ~= 1 or config.subjects[1] ~= subject or config.retention ~= "limits" then
    raise("stream_config", "a key-value bucket must have the single subject %s and the retention policy 'limits'",
      subject)
  end
  if config.max_msgs_per_subject < 1 then raise("stream_config", "a key-value bucket needs max_msgs_per_subject") end
end

--- Returns whether the stream is a key-value bucket. A stream named KV_NAME is one only if it has a $KV subject.
function M.is_bucket(request, config)
  local current_config <const> = request.source and request.source.config or config
  return request.system == "mycel" and current_config.subjects[1]:find "^%$KV%." ~= nil
end

function M.is_backed_by_septum(request, config)
  if request.source then return request.source.septum ~= nil end
  return M.is_bucket(request, config)
    and request.jetstream.catalog:should_create_septum(request.internal_name, request.jetstream.buckets)
end

-- Limits the default duplicate_window to max_age, unless the existing stream already has the same two values.
local function cap_duplicate_window(request, config)
  if config.max_age == 0 or (json.decode(request.data).duplicate_window or 0) ~= 0 then return end
  local old <const> = request.source and request.source.config
  if old and not request_fields.first_difference(old, config, { "max_age", "duplicate_window" }) then return end
  config.duplicate_window = math.min(config.duplicate_window, config.max_age)
end

local function check_name(request)
  if not request_fields.is_name(request.name) or request.internal_name:find "^_" then
    raise("stream_config", "the stream name must be %s, and must not begin with _", request_fields.STREAM.name.expected)
  end
  if wire.stored_name(request.name) == request.name then return end
  if request.system == "mycel" then raise("stream_config", "the name of a bucket must be at most 60 bytes") end
  for _, feature in ipairs(api_errors.must(request.jetstream.node:inspect "features")) do
    if feature.feature == "wide_subjects" and feature.active then return end
  end
  raise("stream_config", "a name of over 63 bytes: upgrade all nodes first")
end

function M.parse_config(request)
  local config <const> = request_fields.parse(request_fields.STREAM, request.data, "stream_config")
  if (config.name or request.name) ~= request.name then raise "other_name" end
  check_name(request)
  config.name, config.subjects = request.name, config.subjects or { request.name }
  if M.is_bucket(request, config) then check_kv_config(request, config) else stream.check_subjects(config.subjects) end
  cap_duplicate_window(request, config)
  M.validate_and_fill(request, config, M.is_backed_by_septum(request, config))
  if config.pedantic then pedantic.check_stream(json.decode(request.data), config) end
  config.pedantic = nil -- This flag applies only to the request, and is not stored.
  return config
end

--- Returns whether a stream matches `config`. Without stored JetStream metadata, only some fields can be compared.
function M.matches_config(source, config)
  if source.metadata and source.metadata.config then return json.encode(source.config) == json.encode(config) end
  local subjects <const> = source.config.subjects
  return not request_fields.first_difference(source.config, config, COMMON_FIELDS)
    and (source.config.retention == "limits") == (config.retention == "limits")
    and (source.septum or not request_fields.first_difference(source.config, config, STREAM_ONLY_FIELDS))
    and (source.options.keep == "unread" or source.config.retention == config.retention)
    and (not subjects[1] or json.encode(subjects) == json.encode(config.subjects))
end

function M.log_ignored_placement(request, config)
  local old_config <const> = request.source and request.source.config or {}
  if config.placement and request_fields.first_difference(old_config, config, { "placement" }) then
    core.note("nats", ("the placement setting of stream %s has no effect: use a placement policy"):format(config.name))
  end
end

--- Returns the first field that cannot be updated to its new value.
---@param old table
---@param new table
---@return string?
function M.find_forbidden_change(old, new)
  if (old.retention == "workqueue") ~= (new.retention == "workqueue") then return "retention (to or from workqueue)" end
  for _, name in ipairs(IRREVERSIBLE_FLAGS) do
    if old[name] and not new[name] then return name end
  end
  return request_fields.first_difference(old, new,
    old.sealed and { "max_msgs_per_subject", "retention", table.unpack(IMMUTABLE_FIELDS) } or IMMUTABLE_FIELDS)
end

--- Returns a stream's configuration for an API response, adding `false` for each unset flag in ALWAYS_REPORTED_FLAGS.
---@param config table
---@return table
function M.client_view(config)
  local shown_config <const> = {}
  for _, name in ipairs(ALWAYS_REPORTED_FLAGS) do shown_config[name] = false end
  for name, value in pairs(config) do shown_config[name] = value end
  return shown_config
end

return M
