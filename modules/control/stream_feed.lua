-- Serves GET /streams/NAME/follow?from=end: a stream's stored and new messages, as server-sent events. An event's ID
-- holds the position in every partition, so a client can resume after its last message at any control node:
--
--     id: 12,7        the next offsets are 12 in partition 0, and 7 in partition 1

local partitions <const> = require "mycorrizal.stream.partitions"
local positions <const> = require "mycorrizal.stream.positions"
local route_authorization <const> = require "control.route_authorization"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local READ_TIMEOUT <const> = "20s"
local RETRY_DELAY_S <const> = 0.5 -- the pause between reads while a partition is unavailable

local function start_offsets(request, stream, partition_infos)
  local last_event_id <const> = request.headers["last-event-id"] or ""
  if last_event_id == "" then return positions.resolve(stream, partition_infos, request.query.from or "end") end
  local offsets <const> = positions.parse_cursor(last_event_id, partition_infos)
  if offsets then return offsets end
  return nil, "Last-Event-ID is not a valid message ID for this stream: " .. last_event_id:sub(1, 64), "EINVAL"
end

local function to_event_data(msg)
  return {
    subject = msg.subject, data = msg.data, headers = msg.headers, key = msg.key, id = msg.id,
    partition = msg.partition, offset = msg.offset, time_ms = msg.time_ms,
  }
end

local TRANSIENT_ERRORS <const> = { EUNAVAILABLE = true, ETIMEDOUT = true, EFULL = true }

-- Sends one partition's messages to the client, until the event stream ends or the partition cannot be read.
local function follow_partition(stream, index, offsets, event_stream)
  while true do
    local page <const>, message, code = stream:read {
      partition = index - 1, from = offsets[index], wait = READ_TIMEOUT,
    }
    if not page and not TRANSIENT_ERRORS[code] then
      event_stream:queue_event("end", { message = message, code = code })
      return event_stream:finish()
    end
    if not page then task.sleep(RETRY_DELAY_S) end
    for _, msg in ipairs(page or {}) do
      local is_open <const> = event_stream:queue_event(nil, to_event_data(msg), function()
        offsets[index] = msg.offset + 1 -- advanced on sending, so that a resumed client skips no unsent message
        return table.concat(offsets, ",")
      end)
      if not is_open then return end
    end
    if page then offsets[index] = page.next end
  end
end

---@param node myco.node
---@param event_streams control.feeds
---@param user myco.who
---@param request myco.http.request
---@return myco.http.answer
function M.serve_messages(node, event_streams, user, request)
  local args <const> = { stream = request.params.stream }
  return route_authorization.run_authorized(node, user, "replay", args, function()
    local stream <const>, message, code = node.cytoplasm:stream(args.stream)
    if not stream then return nil, message, code end
    local partition_infos <const>, list_error, list_code = partitions.describe_all(stream)
    if not partition_infos then return nil, list_error, list_code end
    local offsets <const>, offset_error, offset_code = start_offsets(request, stream, partition_infos)
    if not offsets then return nil, offset_error, offset_code end
    local event_stream <const>, feed_error, feed_code = event_streams:open()
    if not event_stream then return nil, feed_error, feed_code end
    event_stream:queue_event("ready", { stream = args.stream }, table.concat(offsets, ","))
    local reader_tasks <const> = {}
    for i = 1, #partition_infos do reader_tasks[i] = task.start(follow_partition, stream, i, offsets, event_stream) end
    return event_stream:streaming_response(function()
      for _, reader in ipairs(reader_tasks) do reader:cancel() end
    end)
  end)
end

return M
