-- Validates the configuration of a consumer, and fills in its defaults.

local api_errors <const> = require "nats.api_errors"
local request_fields <const> = require "nats.request_fields"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local raise <const> = api_errors.raise

local M <const> = {}

local NS_PER_SECOND <const> = 1000000000

--- Rejects the configuration unless the condition holds.
---@param condition any
---@param ... any the format of the reason, and its arguments
function M.check(condition, ...)
  if not condition then raise("consumer_config", ...) end
end

local check_config <const> = M.check

local function check_field_combinations(config)
  if config.backoff and config.max_deliver > 0 and config.max_deliver < #config.backoff then raise "backoff" end
  if config.deliver_subject then
    if config.max_waiting then raise "push_max_waiting" end
    if config.priority_policy ~= "none" then raise "push_priority" end
  else
    if config.rate_limit_bps then raise "pull_rate_limit" end
    if config.idle_heartbeat then raise "pull_heartbeat" end
    if config.flow_control then raise "pull_flow_control" end
  end
  for policy, name in pairs { by_start_sequence = "opt_start_seq", by_start_time = "opt_start_time" } do
    if (config.deliver_policy == policy) ~= (config[name] ~= nil) then
      raise("deliver_policy", "%s and deliver_policy %s must be used together", name, policy)
    end
  end
  if config.flow_control and not config.idle_heartbeat then raise "flow_control" end
end

-- Returns whether the filter `outer` matches every subject that `inner` matches.
local function covers(outer, inner)
  local next_inner_token <const> = inner:gmatch "[^.]+"
  for token in outer:gmatch "[^.]+" do
    local inner_token <const> = next_inner_token()
    if token == ">" or not inner_token then return inner_token ~= nil end
    if inner_token == ">" or token ~= "*" and token ~= inner_token then return false end
  end
  return next_inner_token() == nil
end

local function check_filters(config)
  local filters <const> = config.filter_subjects or {}
  if config.filter_subject and filters[1] then raise "both_filters" end
  check_config(#table.concat(filters, " ") < 4096, "filter_subjects must not exceed 4,095 bytes in total")
  local earlier_filters <const> = {}
  for i, filter in ipairs(filters) do
    for _, other in ipairs(wire.overlaps_any(earlier_filters, filter) and earlier_filters or {}) do
      if covers(filter, other) or covers(other, filter) then raise("filter_overlap", "%s and %s", other, filter) end
    end
    earlier_filters[i] = filter
  end
end

local function apply_priority_defaults(config)
  if config.priority_policy == "none" then config.priority_policy = nil end
  if config.priority_policy and not config.priority_groups then raise "priority_without_groups" end
  if config.priority_groups and not config.priority_policy then raise "groups_without_priority" end
  if config.priority_timeout and not config.priority_policy then raise "timeout_without_priority" end
  if config.priority_policy ~= "pinned_client" then return end
  config.priority_timeout = config.priority_timeout or (120 * NS_PER_SECOND)
end

-- Rejects the settings that nodes of version 0.1.0 would not apply.
local function check_older_nodes_support_config(config)
  local name <const> = config.priority_policy and "priority_policy" or config.rate_limit_bps and "rate_limit_bps"
    or config.max_deliver > 65534 and "a max_deliver above 65,534"
    or (config.inactive_threshold or 0) > 30 * 86400 * NS_PER_SECOND and "an inactive_threshold above 30 days"
  check_config(not name, "%s: upgrade all nodes first", name)
end

-- Applies the stream's consumer_limits to a consumer. Each limit is both the default and the maximum of its setting.
local function apply_consumer_limits(config, requested, limits)
  for _, name in ipairs { "inactive_threshold", "max_ack_pending" } do
    local limit <const> = limits[name] or 0
    if limit > 0 and (not config[name] or (requested[name] or 0) == 0) then config[name] = limit end
    if limit > 0 and config[name] > limit then raise(name, "the limit is %d", limit) end
  end
end

--- Returns the complete configuration of the consumer `name`.
---@param requested table
---@param name string
---@param source nats.source
---@return table
function M.validate_and_fill(requested, name, source)
  for _, filter in ipairs(type(requested.filter_subjects) == "table" and requested.filter_subjects or {}) do
    if filter == "" then raise "empty_filter" end
  end
  local config <const> = request_fields.validate(request_fields.CONSUMER, requested, "consumer_config")
  if (config.name or name) ~= name or (config.durable_name or name) ~= name then raise "consumer_name" end
  check_field_combinations(config)
  check_filters(config)
  apply_priority_defaults(config)
  apply_consumer_limits(config, requested, source.config.consumer_limits or {})
  if unindexed.lacks_subject_index(source.node) then check_older_nodes_support_config(config) end
  config.name, config.ack_wait = name, config.backoff and config.backoff[1] or config.ack_wait
  if not config.deliver_subject then config.max_waiting = config.max_waiting or 512 end
  if not config.durable_name then config.inactive_threshold = config.inactive_threshold or (5 * NS_PER_SECOND) end
  return config
end

--- Returns the configuration for clients. With ack_policy "none", omits the ack settings that have default values.
---@param config table
---@return table
function M.client_view(config)
  if config.ack_policy ~= "none" then return config end
  local visible_config <const> = {}
  for name, value in pairs(config) do visible_config[name] = value end
  for _, name in ipairs { "ack_wait", "max_ack_pending" } do
    if visible_config[name] == request_fields.CONSUMER[name].default then visible_config[name] = nil end
  end
  return visible_config
end

return M
