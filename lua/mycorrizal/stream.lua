-- Streams that last: messages kept in order, read again, and shared by groups of consumers.

local consumers <const> = require "mycorrizal.consumer"
local core <const> = require "mycorrizal.core"
local fence <const> = require "mycorrizal.fence"
local known <const> = require "mycorrizal.known"
local msgpack <const> = require "mycorrizal.msgpack"
local mycel <const> = require "mycorrizal.mycel"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local traces <const> = require "mycorrizal.traces"
local value <const> = require "mycorrizal.value"

local check_publish <const> = known("publish of a stream", {
  "key", "id", "headers", "if_next", "bytes", "fence",
}, { "timeout" })
local check_publish_many <const> = known("publish_many of a stream", {
  "key", "id", "if_next", "bytes", "fence",
}, { "timeout" })
local check_carry <const> = known("carry", { "upto", "bytes" }, { "timeout" })
local check_settle <const> = known("settle", { "partition", "after" }, {})
local check_delete <const> = known("delete_stream", {}, { "timeout" })
local check_read <const> = known("read", { "partition", "from", "since", "at", "bytes" }, { "count", "wait" })

--- A handle for a durable stream, as `cytoplasm:stream()` returns it.
---@class myco.stream
---@field name string Name of the stream.
---@field private handle userdata
---@field private node myco.node
local Stream <const> = {}
Stream.__index = Stream
Stream.__tostring = function(self) return ("stream %s"):format(self.name) end

-- ── Publishing and reading ──

--- Appends a message; acknowledged as the stream's level says. Options: key (messages of one key keep their order;
--- default: the subject), id (with it the message is kept once, however often it is sent), headers (a table), if_next
--- (only if it gets this offset: ECONFLICT), bytes (true: `item` is a string, and travels as it is), timeout, and
--- fence: a duty, a lock, { name =, epoch = } or "NAME:EPOCH". EFENCED: the partition knows a newer epoch of that name.
---@param subject string
---@param item any
---@param options { key: string?, id: string?, headers: table?, if_next: integer?, bytes: boolean?,
---  timeout: any, fence: any }?
---@return integer? offset
---@return integer|string? partition or the message of a failure
---@return string? code
function Stream:publish(subject, item, options)
  options = options or {}
  check_publish(options)
  local bytes, message, code = item, nil, nil
  if not options.bytes then bytes, message, code = value.encode(item) end
  if not bytes then return nil, message, code end
  local name, epoch = fence.of(options)
  local traced, begun, headers = self.node.traces.on, nil, options.headers
  if traced then begun, headers = traced:send("publish", subject, bytes, options) end
  local span <close> = begun
  return traces.outcome(span, task.await(core.stream_publish, self.handle, subject, bytes, options.key, options.id,
    headers, options.if_next, text.optional_ms(options, "timeout"), name, epoch))
end

--- Appends several messages, all or none, with one commit and one answer. They lie one behind the other in one
--- partition: the offset is that of the first. Each is { subject, item, headers }; the options hold for all of them: as
--- of publish().
---@param messages { [1]: string, [2]: any, [3]: table? }[] up to 1,024, together at most 8 MiB
---@param options { key: string?, id: string?, if_next: integer?, bytes: boolean?, timeout: any, fence: any }?
---@return integer? offset
---@return integer|string? partition or the message of a failure
---@return string? code
function Stream:publish_many(messages, options)
  options = options or {}
  check_publish_many(options)
  local list = messages
  if not options.bytes then
    list = {}
    for i, given in ipairs(messages) do
      local bytes, message, code = value.encode(given[2])
      if not bytes then return nil, message, code end
      list[i] = { given[1], bytes, given[3] }
    end
  end
  local name, epoch = fence.of(options)
  local traced, begun = self.node.traces.on, nil
  if traced then begun, list = traced:send_many(self.name, list) end
  local span <close> = begun
  return traces.outcome(span, task.await(core.stream_publish_many, self.handle, list, options.key, options.id,
    options.if_next, text.optional_ms(options, "timeout"), name, epoch))
end

--- Appends messages that a producer numbered, each once, however often and however late they are sent: the partitions
--- keep the number of the last one that they have, its mark, and leave out what is not above it. `after` is the number
--- up to which all were sent before: ECONFLICT when some of these are missing, as after a return from a backup.
---@param producer string
---@param after integer
---@param messages { number: integer, subject: string, data: any, key: string?, headers: table? }[] up to 1,023, their
---  numbers rise
---@param options { upto: integer?, bytes: boolean?, timeout: any }? upto: where the mark is then; bytes: data are
---  strings, and travel as they are
---@return integer? mark
---@return string? message
---@return string? code
function Stream:carry(producer, after, messages, options)
  options = options or {}
  check_carry(options)
  local list = {}
  for i, given in ipairs(messages) do
    local bytes, message, code = given.data, nil, nil
    if not options.bytes then bytes, message, code = value.encode(bytes) end
    if not bytes then return nil, message, code end
    list[i] = { given.number, given.subject, bytes, given.key, given.headers }
  end
  local mark, message, code = task.await(core.stream_carry, self.handle, producer, after, options.upto or 0, list,
    text.optional_ms(options, "timeout"))
  if not mark then return nil, message --[[@as string]], code end
  return mark
end

--- What the partitions have of a producer: {partition, number, version} each, number 0: nothing. The lowest number is
--- where it goes on. `version` is that of the log record, to be compared with `persisted` of inspect "hyphae".
---@param producer string
---@return { partition: integer, number: integer, version: integer }[]?
---@return string? message
---@return string? code
function Stream:marks(producer)
  local bytes, message, code = task.await(core.stream_marks, self.handle, producer, 0)
  if not bytes then return nil, message, code end
  return (msgpack.unpack(bytes))
end

--- Forgets the marks of a producer that does not come again.
---@param producer string
---@return true?
---@return string? message
---@return string? code
function Stream:unmark(producer)
  local done, message, code = task.await(core.stream_unmark, self.handle, producer, 0)
  if done or code == "ENOTFOUND" then return true end
  return nil, message, code
end

--- Messages of one partition (default 0) as they were appended, without a consumer: a list whose `next` is the offset
--- to go on from. from: "start" (the default), "end" or an offset; or since = "1h", or at = a time in ms since 1970.
--- Waits up to `wait` for the first.
--- bytes: true leaves data as the bytes that they are.
---@param options { partition: integer?, from: string|integer?, since: any, at: integer?, count: integer?, wait: any,
---  bytes: boolean? }?
---@return myco.kept[]?
---@return string? message
---@return string? code
function Stream:read(options)
  options = options or {}
  check_read(options)
  local from, at = consumers.begin(options)
  local page, message, code = task.await(core.stream_read, self.handle, options.partition or 0, from, at,
    options.count or 0, text.optional_ms(options, "wait"))
  if not page then return nil, message, code end
  for _, msg in ipairs(page) do consumers.receive(msg, options.bytes) end
  return page
end

--- Takes one message out, for good; the others keep their offsets.
---@param offset integer
---@param partition integer? 0
---@return true?
---@return string? message
---@return string? code
function Stream:drop(offset, partition)
  return task.await(core.stream_drop, self.handle, partition or 0, offset, 0)
end

--- All messages of a partition before an offset go, for good, whoever has not read them.
---@param offset integer the first that stays
---@param partition integer? 0
---@return integer? offset where the partition begins now
---@return string|integer? message
---@return string? code
function Stream:trim(offset, partition)
  return task.await(core.stream_trim, self.handle, partition or 0, offset, 0)
end

--- Says that a reader has all messages of a partition up to this one. It is kept as the messages are, and shown by
--- look() as the floor of a group: so who reads by read() counts where keep = "unread". 0: it has none yet.
---@param reader string
---@param offset integer
---@param partition integer? 0
---@return true?
---@return string? message
---@return string? code
function Stream:reached(reader, offset, partition)
  return task.await(core.stream_reached, self.handle, reader, partition or 0, offset, 0)
end

--- Settles a message of a group, whichever member has it, and waits until that is committed.
---@param group string
---@param offset integer
---@param verdict "ack"|"nack"|"working"|"put back"
---@param options { partition: integer?, after: any }? after: of "nack"; default: by the group's back-off
---@return true?
---@return string? message ENOTFOUND: there is no such group
---@return string? code
function Stream:settle(group, offset, verdict, options)
  options = options or {}
  check_settle(options)
  local after_ms = options.after and math.tointeger(text.duration_ms(options.after))
  return task.await(core.stream_settle, self.handle, group, options.partition or 0, offset, verdict, after_ms, 0)
end

--- Forgets a reader, or a group of consumers, that does not come again: it holds nothing back any more.
---@param reader string
---@return true?
---@return string? message ENOTFOUND: there was none
---@return string? code
function Stream:forget(reader)
  local parts, message, code = self:look()
  if not parts then return nil, message, code end
  local found
  for _, part in ipairs(parts) do
    local done
    done, message, code = task.await(core.stream_forget, self.handle, reader, part.partition, 0)
    if not done and code ~= "ENOTFOUND" then return nil, message, code end
    found = found or done
  end
  if found then return true end
  return nil, ("%s has no reader %s"):format(self.name, reader), "ENOTFOUND"
end

--- What its partitions hold, and how far its groups are: {partition, first, last, bytes (in memory), stored (bytes in
--- the object store), segments, asked (questions that wait for messages), first_ms, groups = {{name,
--- floor, lag, given, waiting, held, dead, failures, members}}} each.
---@return table[]?
---@return string? message
---@return string? code
function Stream:look()
  local bytes, message, code = task.await(core.stream_look, self.handle, 0)
  if not bytes then return nil, message, code end
  return (msgpack.unpack(bytes))
end

-- ── Consuming ──

--- Becomes a member of a group (nil: one of its own), and calls handler(msg) for each message that it gets, in a task:
--- its return acknowledges, its error means again later. Every message goes to one member of each group, at least once.
--- Options: from ("start", "end", an offset), since or at, where a new group begins; filter (of subjects); retries and
--- dead_letters (a stream: where messages go that failed more often); ack ("30s": how long a handler may take; see
--- msg:working), backoff ("1s", doubling up to backoff_max, "1m"); order ("key": messages of one key one after the
--- other; "all"); parallel (handlers at once, 1), in_flight (256), pending (1,024), idle (forgets the group when
--- nobody asked for so long). They hold for the group, as the last who came says.
--- Without a handler nothing comes by itself: see consumer:fetch().
---@param name string?
---@param options table?
---@param handler fun(msg: myco.kept)?
---@return myco.consumer?
---@return string? message
---@return string? code
function Stream:consume(name, options, handler)
  if type(options) == "function" then options, handler = nil, options end
  return consumers.open(self, name, options or {}, handler)
end

-- ── Opening ──

local NAMES <const> = { retain = "ttl", partitions = "hyphae", messages = "entries" }

-- "orders.> invoices.*" of a list, or of one.
local function bind(stream, subjects)
  if type(subjects) == "table" then subjects = table.concat(subjects, " ") end
  return task.await(core.stream_subjects, stream.handle, subjects, 0)
end

--- Gives the cytoplasm the methods below.
---@param methods table of Cytoplasm
return function(methods)
  ---@class myco.cytoplasm
  local Cytoplasm <const> = methods

  --- Opens a stream; with options it is created when it is absent: retain ("7d"), size ("1GiB") and messages say what
  --- is kept, the newest; memory ("256MiB") how much of it stays on the nodes, while older messages go to the object
  --- store; replicas, partitions (1), level, dedupe ("2m"), and the other options of a durable septum.
  --- keep = "unread": a message goes once all readers have it, and when the stream is full it refuses (ENOSPC); so does
  --- one with eviction = "none", from which messages go by trim().
  --- subjects ({ "orders.>" }): what is published there goes into the stream, and then to those who subscribe.
  ---@param name string
  ---@param options table?
  ---@return myco.stream?
  ---@return string? message
  ---@return string? code
  function Cytoplasm:stream(name, options)
    local spec
    if options then
      spec = {}
      for field, setting in pairs(options) do
        if field ~= "subjects" then spec[NAMES[field] or field] = setting end
      end
      spec = mycel.spec(spec)
    end
    local handle, message, code = task.await(core.stream, self.node.handle, name, spec, 0)
    if not handle then return nil, message, code end
    local stream, bound = setmetatable({ name = name, handle = handle, node = self.node }, Stream), true
    if options and options.subjects then bound, message, code = bind(stream, options.subjects) end
    if not bound then return nil, message, code end
    return stream
  end

  --- Deletes a stream on all nodes, with its messages and groups. (One group alone: stream:forget().)
  ---@param name string
  ---@param options { timeout: number|string? }?
  ---@return true?
  ---@return string? message
  ---@return string? code
  function Cytoplasm:delete_stream(name, options)
    check_delete(options)
    local timeout_ms = text.optional_ms(options, "timeout")
    local done, message, code = task.await(core.septum_delete, self.node.handle, name, true, timeout_ms)
    if not done then return nil, message, code end
    return true
  end

  --- The names of all streams.
  ---@return string[]?
  ---@return string? message
  ---@return string? code
  function Cytoplasm:streams()
    local septa, message, code = self.node:inspect "septum_names"
    if not septa then return nil, message, code end
    local names = {}
    for _, septum in ipairs(septa) do
      if septum.stream then names[#names + 1] = septum.name end
    end
    table.sort(names)
    return names
  end
end
