-- JetStream's API errors. A request handler raises one, which ends the request and is sent to the client.

local M <const> = {}

---@class nats.api_error
---@field code integer An HTTP-style status code.
---@field err_code integer JetStream's error code, by which clients distinguish errors.
---@field description string
---@field cause string? The underlying Mycorrizal error code, such as "ECLOSED".

local ApiError <const> = { __tostring = function(self) return self.description end }

-- Clients and applications also match the descriptions, so some must contain nats-server's words.
local ERROR_KINDS <const> = {
  bad_request = { 400, 10003, "bad request" },
  denied = { 403, 10003, "permissions violation" },
  unavailable = { 503, 10008, "JetStream system temporarily unavailable" },
  consumer_config = { 500, 10012, "invalid consumer config" },
  consumer_bound = { 400, 10013, "consumer name already in use" },
  no_consumer = { 404, 10014, "consumer not found" },
  consumer_name = { 400, 10017, "consumer name in subject does not match durable name in request" },
  bad_json = { 400, 10025, "invalid JSON" },
  consumers = { 400, 10026, "maximum consumers limit reached" },
  streams = { 400, 10027, "maximum number of streams reached" },
  no_message = { 404, 10037, "no message found" },
  no_sequence = { 400, 10043, "no message has this sequence" },
  stream_config = { 400, 10052, "invalid stream config" },
  mirror_direct = { 500, 10052, "stream has no mirror but does have mirror direct" },
  too_large = { 400, 10054, "message size exceeds maximum allowed" },
  other_name = { 400, 10056, "stream name in subject does not match request" },
  not_deleted = { 400, 10057, "message delete not permitted" },
  name_in_use = { 400, 10058, "stream name already in use with a different configuration" },
  no_stream = { 404, 10059, "stream not found" },
  other_stream = { 400, 10060, "expected stream does not match" },
  overlap = { 400, 10065, "subjects overlap with an existing stream" },
  wrong_last = { 400, 10071, "wrong last sequence" },
  not_stored = { 503, 10077, "maximum bytes or messages exceeded" },
  deliver_subject = { 400, 10079, "invalid consumer config" },
  push_max_waiting = { 400, 10080, "max_waiting is valid only for a pull consumer" },
  heartbeat = { 400, 10083, "invalid consumer config" },
  pull_rate_limit = { 400, 10086, "rate_limit_bps is valid only for a push consumer" },
  pull_heartbeat = { 400, 10088, "idle_heartbeat is valid only for a push consumer" },
  pull_flow_control = { 400, 10089, "flow_control is valid only for a push consumer" },
  deliver_policy = { 400, 10094, "invalid deliver policy" },
  sample_freq = { 400, 10095, "invalid consumer config" },
  queue_ack = { 400, 10098, "a work queue requires ack_policy 'explicit'" },
  queue_unfiltered = { 400, 10099, "a consumer without a filter must be the only consumer of a work queue" },
  queue_overlap = { 400, 10100, "the filters of a work queue's consumers must not overlap" },
  queue_deliver = { 400, 10101, "a work queue requires deliver_policy 'all'" },
  long_description = { 400, 10107, "consumer description is too long" },
  sealed = { 400, 10109, "invalid operation on sealed stream" },
  flow_control = { 400, 10108, "consumer with flow control also needs heartbeats" },
  not_purged = { 400, 10110, "stream purge not permitted" },
  backoff = { 400, 10116, "max deliver is required to be at least the number of backoff values" },
  max_ack_pending = { 400, 10121, "max_ack_pending exceeds the stream's consumer_limits" },
  both_filters = { 400, 10136, "filter_subject and filter_subjects cannot be used together" },
  filter_overlap = { 400, 10138, "one of the consumer's filters includes another" },
  empty_filter = { 400, 10139, "filter_subjects must not contain an empty subject" },
  consumer_exists = { 400, 10148, "consumer already exists" },
  consumer_absent = { 400, 10149, "consumer does not exist" },
  inactive_threshold = { 400, 10153, "inactive_threshold exceeds the stream's consumer_limits" },
  pedantic = { 400, 10157, "pedantic mode" },
  priority_without_groups = { 400, 10159, "priority_policy requires priority_groups" },
  group_name = { 400, 10162, "invalid priority group name" },
  push_priority = { 400, 10178, "priority_policy is valid only for a pull consumer" },
  groups_without_priority = { 400, 10196, "priority_groups requires a priority_policy" },
  timeout_without_priority = { 400, 10197, "priority_timeout requires a priority_policy" },
  api_level = { 412, 10185, "Nats-Required-Api-Level exceeds this node's API level" },
  no_priority_group = { 400, 10160, "the consumer has no priority group with this name" },
  invalid_reset = { 400, 10204, "invalid reset" },
  ttl_invalid = { 400, 10165, "invalid per-message TTL: use 'never' or a duration of at least 1s" },
  ttl_disabled = { 400, 10166, "per-message TTL is disabled" },
  schedule_pattern = { 400, 10189, "Nats-Schedule or its time zone is invalid" },
  schedule_target = { 400, 10190, "Nats-Schedule-Target must be another subject of the same stream" },
  schedule_rollup = { 400, 10192, "the roll-up of a schedule must be 'sub'" },
  scheduler = { 400, 10212, "Nats-Scheduler must be the subject of a schedule, and not that of this message" },
  schedule_source = { 400, 10203, "Nats-Schedule-Source must be a third subject, without wildcards" },
}

local KIND_BY_CODE <const> = { EINVAL = "bad_request", ETOOBIG = "too_large", ENOSPC = "not_stored" }

--- Creates an error of a kind in ERROR_KINDS. The formatted details are appended to the kind's standard description.
---@param kind string
---@param format string?
---@param ... any
---@return nats.api_error
function M.new(kind, format, ...)
  local code <const>, err_code <const>, summary <const> = table.unpack(ERROR_KINDS[kind])
  local description <const> = format and ("%s: %s"):format(summary, format:format(...)) or summary
  return setmetatable({ code = code, err_code = err_code, description = description }, ApiError)
end

--- Creates an error with new(), and raises it.
---@param kind string
---@param format string?
---@param ... any
function M.raise(kind, format, ...) error(M.new(kind, format, ...)) end

--- Converts a Mycorrizal error to an API error, and raises it.
---@param message any
---@param code any
function M.raise_for_code(message, code)
  local api_error <const> = M.new(KIND_BY_CODE[code] or "unavailable", "%s", message)
  api_error.cause = code
  error(api_error)
end

--- Returns a call's results, or raises an API error if they are `nil, message, code`. A lone nil is not a failure.
---@param result any
---@param ... any
---@return any ...
function M.must(result, ...)
  if result == nil and ... then M.raise_for_code(...) end
  return result, ...
end

local FinallyGuard <const> = { __close = function(self, raised) self[1](raised) end }

--- Returns a value for a <close> variable, which calls `fn` with the raised error, if any, when the block exits.
---@param fn fun(raised: any)
---@return table
function M.finally(fn) return setmetatable({ fn }, FinallyGuard) end

local function handle_pcall_result(ok, ...)
  if ok then return nil, ... end
  if getmetatable((...)) == ApiError then return (...) end
  error((...), 0)
end

--- Calls fn(...), and returns the API error that it raised, or else nil and its results. Other errors propagate.
---@param fn fun(...): ...
---@param ... any
---@return nats.api_error?
---@return any ...
function M.catch(fn, ...) return handle_pcall_result(pcall(fn, ...)) end

return M
