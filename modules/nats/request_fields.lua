-- The valid values and the default of each field of JetStream's requests. An unknown field is rejected only if it has a
-- non-empty value, because clients also send the fields that they do not use, with zero values.

local api_errors <const> = require "nats.api_errors"
local json <const> = require "mycorrizal.json"
local text <const> = require "mycorrizal.text"
local wire <const> = require "nats.wire"

local M <const> = {}

local NS_PER_SECOND <const> = 1000000000
local DURATION_NS_MAX <const> = 30 * 86400 * NS_PER_SECOND

---@class nats.field
---@field is_valid fun(value: any): any
---@field expected string Describes the valid values, for error messages.
---@field default any
---@field floor integer? A minimum. Smaller integers are replaced by it instead of being rejected.
---@field kind string? The kind of API error for an invalid value, if JetStream has a specific one.
---@field members table<string, nats.field>? The schema of an object's fields.

local function new_rule(is_valid, expected) return { is_valid = is_valid, expected = expected } end

local function integer_rule(min, max, default)
  local function is_valid(value) return math.type(value) == "integer" and value >= min and value <= max end
  local expected_text <const> = max == math.maxinteger and ("an integer of at least %d"):format(min)
    or ("an integer from %d to %d"):format(min, max)
  return { is_valid = is_valid, expected = expected_text, default = default }
end

local function clamped_to_min(minimum, field)
  return { is_valid = field.is_valid, expected = field.expected, default = field.default, floor = minimum }
end

local function fails_with(kind, field) return { is_valid = field.is_valid, expected = field.expected, kind = kind } end

-- Returns the rule for a field whose value must be one of the given strings. The first string is the default.
local function one_of(...)
  local choices <const> = { ... }
  local function is_valid(value)
    for _, choice in ipairs(choices) do
      if value == choice then return true end
    end
  end
  return { is_valid = is_valid, expected = table.concat(choices, " or "), default = choices[1] }
end

local function object_rule(members)
  return { is_valid = function(value) return type(value) == "table" end, expected = "an object", members = members }
end

local function list_rule(is_valid, max, expected)
  local function is_valid_list(list)
    if type(list) ~= "table" or not json.is_array(list) or #list > max then return false end
    for _, item in ipairs(list) do
      if not is_valid(item) then return false end
    end
    return true
  end
  return new_rule(is_valid_list, expected)
end

local function is_string_map(map)
  if type(map) ~= "table" then return false end
  for name, value in pairs(map) do
    if type(name) ~= "string" or type(value) ~= "string" then return false end
  end
  return #json.encode(map) <= 16384
end

--- Returns whether `name` is a valid name for a stream or a consumer.
---@param name any
---@return boolean
function M.is_name(name)
  return type(name) == "string" and #name <= 255 and name:find '^[^%c%s.*>/\\"]+$' ~= nil
end

local FLAG_RULE <const> = new_rule(function(value) return value == true end, "true or false")
local NAME_RULE <const> = new_rule(M.is_name, 'at most 255 bytes, without spaces or . * > / \\ "')
local TEXT_RULE <const> =
  new_rule(function(value) return type(value) == "string" and #value <= 4096 end, "a string of at most 4 KiB")
local DEST_SUBJECT_RULE <const> = { is_valid = TEXT_RULE.is_valid, expected = TEXT_RULE.expected, default = "" }
local TIME_RULE <const> =
  new_rule(function(value) return type(value) == "string" and text.read_time(value) end, "an RFC 3339 timestamp")
local SUBJECT_RULE <const> = new_rule(wire.is_subject, "a subject of at most 4,095 bytes, without wildcards")
local PATTERN_RULE <const> =
  new_rule(function(value) return wire.is_subject(value, true) end, "a subject of at most 4,095 bytes")
local PATTERNS_RULE <const> = list_rule(PATTERN_RULE.is_valid, math.maxinteger,
  "a list of subjects of at most 4,095 bytes each")
local METADATA_RULE <const> = new_rule(is_string_map, "a JSON object of at most 16 KiB whose values are all strings")
local COUNT_RULE <const> = integer_rule(1, math.maxinteger)
local LIMIT_RULE <const> = clamped_to_min(-1, integer_rule(-1, math.maxinteger, -1))
local PULL_LIMIT_RULE <const> = clamped_to_min(0, COUNT_RULE)
local INACTIVE_THRESHOLD_RULE <const> = clamped_to_min(0, integer_rule(1, 1 << 62))
local DURATION_NS_RULE <const> = integer_rule(1, DURATION_NS_MAX)

local function is_percentage(value)
  return type(value) == "string" and math.type(tonumber(value:match "^(%d+)%%?$") or 0.0) == "integer"
end

local function is_group_name(name) return type(name) == "string" and #name <= 16 and name:find "^[%w/_=-]+$" end

M.STREAM = {
  name = NAME_RULE, description = TEXT_RULE, metadata = METADATA_RULE, subjects = PATTERNS_RULE,
  retention = one_of("limits", "interest", "workqueue"), discard = one_of("old", "new"),
  storage = one_of("file", "memory"), compression = one_of("none", "s2"), num_replicas = integer_rule(1, 5, 1),
  max_consumers = LIMIT_RULE, max_msgs = LIMIT_RULE, max_bytes = LIMIT_RULE, max_msg_size = LIMIT_RULE,
  max_msgs_per_subject = LIMIT_RULE, discard_new_per_subject = FLAG_RULE, max_age = integer_rule(1, math.maxinteger, 0),
  duplicate_window = integer_rule(1, math.maxinteger, 120 * NS_PER_SECOND),
  deny_delete = FLAG_RULE, deny_purge = FLAG_RULE, allow_direct = FLAG_RULE, allow_rollup_hdrs = FLAG_RULE,
  allow_msg_ttl = FLAG_RULE, subject_delete_marker_ttl = integer_rule(NS_PER_SECOND, math.maxinteger),
  allow_msg_schedules = FLAG_RULE,
  sealed = FLAG_RULE, mirror_direct = FLAG_RULE, no_ack = FLAG_RULE, first_seq = integer_rule(1, 1 << 47),
  allow_msg_counter = FLAG_RULE, allow_atomic = FLAG_RULE, allow_batched = FLAG_RULE, pedantic = FLAG_RULE,
  persist_mode = new_rule(one_of("default", "async").is_valid, "default or async"),
  subject_transform = object_rule { src = PATTERN_RULE, dest = DEST_SUBJECT_RULE },
  republish = object_rule { src = PATTERN_RULE, dest = DEST_SUBJECT_RULE, headers_only = FLAG_RULE },
  placement = object_rule {
    cluster = TEXT_RULE, tags = list_rule(TEXT_RULE.is_valid, 64, "a list of at most 64 strings"),
  },
  consumer_limits = object_rule {
    inactive_threshold = INACTIVE_THRESHOLD_RULE, max_ack_pending = integer_rule(-1, math.maxinteger),
  },
}

M.CONSUMER = {
  name = NAME_RULE, durable_name = NAME_RULE, description = fails_with("long_description", TEXT_RULE),
  metadata = METADATA_RULE,
  deliver_policy = one_of("all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject"),
  opt_start_seq = COUNT_RULE, opt_start_time = TIME_RULE, filter_subject = PATTERN_RULE,
  filter_subjects = PATTERNS_RULE,
  ack_policy = one_of("none", "explicit", "all"), ack_wait = integer_rule(1, DURATION_NS_MAX, 30 * NS_PER_SECOND),
  max_deliver = LIMIT_RULE, max_ack_pending = clamped_to_min(-1, integer_rule(-1, math.maxinteger, 1000)),
  backoff = list_rule(DURATION_NS_RULE.is_valid, 32, "a list of at most 32 durations of up to 30 days"),
  replay_policy = one_of("instant", "original"),
  sample_freq = fails_with("sample_freq", new_rule(is_percentage, 'a string such as "50%"')),
  priority_policy = one_of("none", "overflow", "pinned_client", "prioritized"),
  priority_timeout = integer_rule(NS_PER_SECOND, DURATION_NS_MAX),
  priority_groups = fails_with("group_name",
    list_rule(is_group_name, 32, "a list of at most 32 names, each of up to 16 letters, digits and - _ / =")),
  headers_only = FLAG_RULE, inactive_threshold = INACTIVE_THRESHOLD_RULE, pause_until = TIME_RULE,
  max_waiting = clamped_to_min(0, integer_rule(1, 65536)),
  max_batch = PULL_LIMIT_RULE, max_expires = PULL_LIMIT_RULE, max_bytes = PULL_LIMIT_RULE,
  deliver_subject = fails_with("deliver_subject", SUBJECT_RULE), deliver_group = TEXT_RULE, flow_control = FLAG_RULE,
  idle_heartbeat = fails_with("heartbeat", integer_rule(NS_PER_SECOND // 10, DURATION_NS_MAX)),
  rate_limit_bps = COUNT_RULE, num_replicas = integer_rule(1, 5, 0), mem_storage = FLAG_RULE,
}

M.CREATE = {
  stream_name = NAME_RULE, action = one_of("either", "create", "update"), pedantic = FLAG_RULE,
  config = object_rule(),
}
M.LIST = { offset = integer_rule(1, 1 << 31, 0), subject = PATTERN_RULE }
M.INFO = { offset = COUNT_RULE, deleted_details = FLAG_RULE, subjects_filter = PATTERN_RULE }
M.PURGE = { seq = COUNT_RULE, keep = COUNT_RULE, filter = PATTERN_RULE }
M.GET = { seq = COUNT_RULE, last_by_subj = TEXT_RULE, next_by_subj = PATTERN_RULE, start_time = TIME_RULE }
M.DIRECT_GET = {
  seq = COUNT_RULE, last_by_subj = TEXT_RULE, next_by_subj = PATTERN_RULE, start_time = TIME_RULE, batch = COUNT_RULE,
  max_bytes = COUNT_RULE,
  multi_last = PATTERNS_RULE, up_to_seq = COUNT_RULE, up_to_time = TIME_RULE, no_hdr = FLAG_RULE,
}
M.DELETE = { seq = COUNT_RULE, no_erase = FLAG_RULE }
M.PAUSE = { pause_until = TIME_RULE }
M.RESET = { seq = COUNT_RULE }
M.UNPIN = { group = TEXT_RULE }

local function is_empty(value)
  if type(value) ~= "table" then return value == false or value == 0 or value == "" end
  for _, item in pairs(value) do
    if not is_empty(item) then return false end
  end
  return true
end

--- Validates a request against a schema, and returns a copy with the defaults filled in.
---@param schema table<string, nats.field>
---@param given_values table
---@param kind string The kind of API error to raise.
---@return table
function M.validate(schema, given_values, kind)
  local checked_fields <const> = {}
  for name, field in pairs(schema) do checked_fields[name] = field.default end
  for name, value in pairs(given_values) do
    local field <const> = schema[name]
    if field and field.floor and math.type(value) == "integer" then value = math.max(value, field.floor) end
    if not is_empty(value) then
      if not field then api_errors.raise(kind, "the field %.80s is not supported", name) end
      if not field.is_valid(value) then api_errors.raise(field.kind or kind, "%s must be %s", name, field.expected) end
      checked_fields[name] = field.members and M.validate(field.members, value, kind) or value
    end
  end
  return checked_fields
end

--- Decodes JSON and validates it with validate(). Empty input counts as an empty object.
---@param schema table<string, nats.field>
---@param bytes string
---@param kind string? The kind of API error to raise. (default: "bad_request")
---@return table
function M.parse(schema, bytes, kind)
  local given_fields <const>, message <const> = json.decode(bytes:find "%S" and bytes or "{}")
  if type(given_fields) ~= "table" then api_errors.raise("bad_json", "%s", message or "expected a JSON object") end
  return M.validate(schema, given_fields, kind or "bad_request")
end

--- Returns the first of the named fields in which two tables differ, or nil.
---@param a table
---@param b table
---@param names string[]
---@return string?
function M.first_difference(a, b, names)
  for _, name in ipairs(names) do
    if json.encode(a[name]) ~= json.encode(b[name]) then return name end
  end
end

return M
