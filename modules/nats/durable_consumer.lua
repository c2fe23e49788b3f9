-- What a consumer of a stream gets that is durable, or acknowledges: it is the group of its name, and each node that
-- has clients of it is one member. So the partition knows what is settled, and C and Lua may share the work.

local loop <const> = require "mycorrizal.io.loop"
local refusal <const> = require "nats.api_errors"
local task <const> = require "mycorrizal.task"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local must <const> = refusal.must

local PENDING_MAX <const> = 65536
local LEAVE_MS <const> = 2000 -- for the other nodes to hear that it is deleted

local Group <const> = {}

--- Joins the group, and creates it if necessary.
---@param stream nats.stream
---@param consumer nats.consumer
---@return myco.consumer
function Group.open(stream, consumer)
  local config <const>, filters <const> = consumer.config, consumer.filters
  local idle_ms <const> = not config.pause_until and config.inactive_threshold and wire.ms(config.inactive_threshold)
  local is_upgraded <const>, steps <const> = not unindexed.applies(stream.node), {}
  local filters_here <const> = filters[2] and not is_upgraded -- Older nodes support only one filter.
  for i, ns in ipairs(config.backoff or {}) do steps[i] = wire.duration(wire.ms(ns)) end
  return must(stream.stream:consume(config.name, {
    from = consumer.before + 1, filter = filters[1] and not filters_here and filters or nil,
    latest_at = consumer.latest_at, relayed = is_upgraded and config.ack_policy ~= "none", ack_steps = steps,
    ack = wire.duration(wire.ms(config.ack_wait)), backoff = "1ms", backoff_max = "1ms",
    retries = config.max_deliver > 0 and config.max_deliver - 1 or nil,
    pending = config.max_ack_pending > 0 and math.min(config.max_ack_pending, PENDING_MAX) or PENDING_MAX,
    -- The group expires by itself if no node saw its consumer expire.
    idle = idle_ms and wire.duration(idle_ms + wire.ms(config.ack_wait) // 2 + 3600000) or nil,
  }))
end

--- Returns a group as stream:look() describes it, and its partition.
---@param stream nats.stream
---@param name string
---@return table? group
---@return table part
function Group.find(stream, name)
  local part <const> = stream:look(name)
  for _, group in ipairs(part.groups) do
    if group.name == name then return group, part end
  end
  return nil, part
end

--- How far a consumer has delivered, and what is unacknowledged.
---@param source nats.stream|nats.bucket
---@param consumer nats.consumer
---@return { offset: integer, floor: integer, open: integer, retried: integer }
function Group.progress(source, consumer)
  local group, part
  if consumer.is_group then group, part = Group.find(source --[[@as nats.stream]], consumer.config.name) end
  if not group then return { offset = consumer.offset, floor = consumer.offset, open = 0, retried = 0 } end
  local open <const> = group.open or group.given + group.waiting + group.held + group.dead -- Older nodes report less.
  local offset <const> = group.reached or part.last - (group.lag - open)
  if consumer.config.ack_policy == "none" then return { offset = offset, floor = offset, open = 0, retried = 0 } end
  return { offset = offset, floor = group.floor, open = open, retried = group.retried or group.waiting }
end

--- Forgets it once its members have left: one that still asked would make it anew.
---@param stream nats.stream
---@param name string
function Group.forget(stream, name)
  local until_ms <const> = loop.now_ms() + LEAVE_MS
  while loop.now_ms() < until_ms and (Group.find(stream, name) or { members = {} }).members[1] do
    task.sleep "10ms"
  end
  local done <const>, message <const>, code <const> = stream.stream:forget(name)
  if code ~= "ENOTFOUND" then must(done, message, code) end
end

return Group
