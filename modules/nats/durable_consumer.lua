-- What a consumer of a stream gets that is durable, or acknowledges: it is the group of its name, and each node that
-- has clients of it is one member. So the partition knows what is settled, and C and Lua may share the work.

local Stream <const> = require "nats.stream"
local loop <const> = require "mycorrizal.io.loop"
local refusal <const> = require "nats.api_errors"
local task <const> = require "mycorrizal.task"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local must <const> = refusal.must

local PENDING_MAX <const> = 65536
local LEAVE_MS <const> = 2000 -- for the other nodes to hear that it is deleted

---@class nats.group: nats.feed
---@field private consumer nats.consumer
---@field private member myco.consumer
---@field private stream nats.stream
---@field private filters string[] to apply here, because older nodes support only one
---@field private fetched nats.entry[] not yet returned by take()
local Group <const> = {}
Group.__index = Group

local function put_back_fetched(self)
  for _, entry in ipairs(self.fetched) do entry.msg:put_back() end
  self.fetched = {}
end

function Group:take(count, wait_ms)
  local entries <const> = self.fetched
  local _ <close> = refusal.finally(function() put_back_fetched(self) end)
  repeat
    local page <const> = must(self.member:fetch(count, { wait = wire.duration(wait_ms), bytes = true }))
    for _, msg in ipairs(page) do
      if wire.wants(self.filters, msg.subject) then
        entries[#entries + 1] = Stream.entry_of(msg)
        entries[#entries].msg = msg
      else
        msg:ack()
      end
    end
  until entries[1] or not page[1] or wait_ms > 0
  self.stream:set_pending(self.consumer, entries)
  self.fetched = {}
  return entries
end

function Group:given(entry)
  if self.consumer.config.ack_policy == "none" then entry.msg:ack() end
end

function Group.put_back(_, entry) entry.msg:put_back() end

function Group:close()
  put_back_fetched(self)
  self.member:close()
end

--- Makes the group, if there is none.
---@param stream nats.stream
---@param consumer nats.consumer
---@return nats.group
function Group.open(stream, consumer)
  local config <const>, filters <const> = consumer.config, consumer.filters
  local idle_ms <const> = not config.pause_until and config.inactive_threshold and wire.ms(config.inactive_threshold)
  local is_upgraded <const>, steps <const> = not unindexed.applies(stream.node), {}
  local filters_here <const> = filters[2] and not is_upgraded
  for i, ns in ipairs(config.backoff or {}) do steps[i] = wire.duration(wire.ms(ns)) end
  local member <const> = must(stream.stream:consume(config.name, {
    from = consumer.before + 1, filter = filters[1] and not filters_here and filters or nil,
    latest_at = consumer.latest_at, relayed = is_upgraded and config.ack_policy ~= "none", ack_steps = steps,
    ack = wire.duration(wire.ms(config.ack_wait)), backoff = "1ms", backoff_max = "1ms",
    retries = config.max_deliver > 0 and config.max_deliver - 1 or nil,
    pending = config.max_ack_pending > 0 and math.min(config.max_ack_pending, PENDING_MAX) or PENDING_MAX,
    -- The group expires by itself if no node saw its consumer expire.
    idle = idle_ms and wire.duration(idle_ms + wire.ms(config.ack_wait) // 2 + 3600000) or nil,
  }))
  return setmetatable({
    consumer = consumer, member = member, stream = stream, filters = filters_here and filters or {}, fetched = {},
  }, Group)
end

--- As stream:look() has it.
---@param part table
---@param name string
---@return table?
function Group.find(part, name)
  for _, group in ipairs(part.groups) do
    if group.name == name then return group end
  end
end

--- Forgets it once its members have left: one that still asked would make it anew.
---@param stream nats.stream
---@param name string
function Group.forget(stream, name)
  local until_ms <const> = loop.now_ms() + LEAVE_MS
  while loop.now_ms() < until_ms and (Group.find(stream:look(), name) or { members = {} }).members[1] do
    task.sleep "10ms"
  end
  local done <const>, message <const>, code <const> = stream.stream:forget(name)
  if code ~= "ENOTFOUND" then must(done, message, code) end
end

return Group
