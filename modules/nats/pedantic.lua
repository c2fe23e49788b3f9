-- A pedantic request fails where the node would otherwise adjust a setting. Plain defaults are not adjustments.
-- The functions compare the given configuration, which is valid, with the completed one.

local fields <const> = require "nats.request_fields"
local refusal <const> = require "nats.api_errors"

local raise <const> = refusal.raise

local M <const> = {}

local function is_unset(value) return not value or value == 0 or value == "" end

local function check_floors(known, given)
  for name, field in pairs(known) do
    if field.floor and math.type(given[name]) == "integer" and given[name] < field.floor then
      raise("pedantic", "%s must be at least %d", name, field.floor)
    end
  end
end

---@param given table
---@param config table
function M.check_stream(given, config)
  check_floors(fields.STREAM, given)
  if is_unset(given.duplicate_window) and config.max_age > 0
    and config.max_age < fields.STREAM.duplicate_window.default then
    raise("pedantic", "duplicate_window must be set, because its default exceeds max_age")
  end
  for _, name in ipairs { "allow_msg_ttl", "allow_rollup_hdrs" } do
    if config[name] and is_unset(given[name]) then
      raise("stream_config", "%s requires %s in pedantic mode",
        config.subject_delete_marker_ttl and "subject_delete_marker_ttl" or "allow_msg_schedules", name)
    end
  end
  if given.deny_purge == true and not config.deny_purge then
    raise("stream_config", "deny_purge cannot be used with subject_delete_marker_ttl or allow_msg_schedules")
  end
  if config.republish and not config.republish.src then raise("pedantic", "republish: src must be set") end
end

---@param given table
---@param config table
---@param limits table the stream's consumer_limits
function M.check_consumer(given, config, limits)
  check_floors(fields.CONSUMER, given)
  local default_wait <const> = config.ack_policy ~= "none" and fields.CONSUMER.ack_wait.default or 0
  if config.backoff and config.backoff[1] ~= (is_unset(given.ack_wait) and default_wait or given.ack_wait) then
    raise("pedantic", "ack_wait must equal the first value of backoff")
  end
  for name, limit in pairs(limits) do
    if limit > 0 and is_unset(given[name]) then
      raise("pedantic", "%s must be set, because the stream has it in consumer_limits", name)
    end
  end
end

return M
