-- Commands for dead-letter queues.

local read_all <const> = require "mycorrizal.command.read_stream"
local JSON <const> = require("mycorrizal.command.flags").json

local function dead(context, args)
  local rows = {}
  local ok, message, code = read_all(context, args.stream, {}, function(msg)
    local headers = msg.headers or {}
    rows[#rows + 1] = {
      offset = msg.offset, partition = msg.partition, subject = msg.subject, data = msg.data,
      stream = headers["Dead-Stream"], group = headers["Dead-Group"], attempts = headers["Dead-Attempts"],
      reason = headers["Dead-Reason"],
    }
  end)
  if not ok then return nil, message, code end
  return { value = rows, columns = { "offset", "subject", "stream", "group", "attempts", "reason" } }
end

-- Back to where it came from, for the group that gave it up alone; its id keeps it from being there twice.
local function send_back(context, stream, msg)
  local headers, kept = msg.headers or {}, {}
  if not headers["Dead-Stream"] then
    return nil, ("cannot retry offset %d: the message is not a dead letter"):format(msg.offset), "EINVAL"
  end
  local allowed, why, denied = context.may("cytoplasm", "write", headers["Dead-Stream"])
  if not allowed then return nil, why, denied end
  local origin, message, code = context.node.cytoplasm:stream(headers["Dead-Stream"])
  if not origin then return nil, message, code end
  for name, field in pairs(headers) do
    if not name:find("^Dead%-") then kept[name] = field end
  end
  kept["For-Group"] = headers["Dead-Group"]
  local id = ("retry/%s/%d/%d"):format(stream.name, msg.partition, msg.offset)
  local offset
  offset, message, code = origin:publish(
    msg.subject, msg.data, { bytes = true, key = msg.key, headers = kept, id = id })
  if not offset then return nil, message, code end
  return stream:drop(msg.offset, msg.partition)
end

local function retry(context, args, flags)
  local found = {}
  local stream, message, code = read_all(context, args.stream, { bytes = true }, function(msg)
    local wanted = not flags.offset or (msg.offset == flags.offset and msg.partition == (flags.partition or 0))
    if wanted then found[#found + 1] = msg end
  end)
  if not stream then return nil, message, code end
  if flags.offset and #found == 0 then
    return { missing = ("stream %s has no message at offset %d"):format(args.stream, flags.offset) }
  end
  for _, msg in ipairs(found) do
    local ok
    ok, message, code = send_back(context, stream, msg)
    if not ok then return nil, message, code end
  end
  return { value = { retried = #found }, text = ("returned %d messages to their consumer groups for "
    .. "redelivery\n"):format(#found) }
end

-- ── Made, trimmed, and published to ──

return {
  {
    name = "dlq list", summary = "Lists the messages in a dead-letter queue, and why they failed.",
    args = { { "stream", "Name of the stream that holds the dead letters." } }, flags = { json = JSON }, run = dead,
  },
  {
    name = "dlq retry", summary = "Sends dead letters back to their original consumer group for redelivery.",
    args = { { "stream", "Name of the stream that holds the dead letters." } },
    flags = {
      json = JSON, offset = { "N", "Retry only the message at this offset.", integer = true },
      partition = { "N", "Partition of the message given by --offset. (default: 0)", integer = true },
    },
    missing = "the message does not exist", run = retry,
  },
}
