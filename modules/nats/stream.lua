-- A stream of ours as JetStream sees it: sequences are the offsets of its one partition.

local refusal <const> = require "nats.api_errors"
local text <const> = require "mycorrizal.text"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = refusal.must, refusal.raise

local PAGE <const> = 1024
local DELETED_MAX <const> = 16384 -- single messages that are known to be gone, and so are not counted

---@class nats.stream: nats.source
---@field stream myco.stream
local Stream <const> = { PLAIN = {} }
Stream.__index = Stream

-- ── Its configuration ──

local function check_subjects(subjects)
  for _, subject in ipairs(subjects) do
    local first <const> = subject:match "^[^.]*"
    if first:find "^_" or first == "$JS" or first == "$KV" or wire.meets({ subject }, "$JS.API.INFO") then
      raise("stream_config", "the subject %s overlaps subjects that are reserved for JetStream or the cluster", subject)
    end
  end
end

--- Our options for a configuration, beside those that buckets have, too.
---@param config table
---@return table
function Stream.options_for(config)
  for _, name in ipairs { "max_msgs_per_subject", "max_msg_size" } do
    if config[name] > 0 then raise("stream_config", "the field %s is supported only in key-value buckets", name) end
  end
  if config.allow_rollup_hdrs then
    raise("stream_config", "allow_rollup_hdrs is supported only in key-value buckets")
  end
  if config.retention ~= "limits" and config.discard == "old" and math.max(config.max_msgs, config.max_bytes) > 0 then
    raise("stream_config", "discard 'old' is not supported with retention %s and a limit: use discard 'new'",
      config.retention)
  end
  check_subjects(config.subjects)
  return {
    keep = config.retention == "limits" and "newest" or "unread",
    eviction = config.discard == "new" and "none" or "auto", dedupe = wire.duration(wire.ms(config.duplicate_window)),
  }
end

--- The other way round, into `config`.
---@param options table<string, string>
---@param config table
function Stream.describe(options, config)
  local dedupe_ms <const> = math.tointeger(text.duration_ms(options.dedupe))
  if dedupe_ms > 0 then config.duplicate_window = dedupe_ms * 1000000 end
  config.discard = options.eviction == "none" and "new" or "old"
  if options.keep ~= "unread" then config.retention = "limits" end
  if options.keep == "unread" and config.retention == "limits" then config.retention = "interest" end
end

---@param source nats.source
---@return nats.stream
function Stream.open(source)
  local self <const> = setmetatable(source, Stream) --[[@as nats.stream]]
  self.stream = must(source.node.cytoplasm:stream(source.own))
  return self
end

-- ── Reading ──

---@param msg myco.kept
---@return nats.entry
function Stream.entry_of(msg)
  return {
    subject = msg.subject, data = msg.data, headers = wire.headers_of(msg.headers), offset = msg.offset,
    time_ms = msg.time_ms, attempt = msg.attempt,
  }
end

--- Its partition, as stream:look() has it.
---@return table
function Stream:look() return must(self.stream:look())[1] end

--- Messages from an offset on, and `next`.
---@param from integer
---@param count integer?
---@param wait_ms number?
---@return table
function Stream:read(from, count, wait_ms)
  return must(self.stream:read { from = from, count = count or PAGE, wait = wire.duration(wait_ms or 0), bytes = true })
end

local function first_of(self, filters, from)
  local count = filters[1] and PAGE or 1
  repeat
    local page <const> = self:read(from, count)
    for _, msg in ipairs(page) do
      if wire.wants(filters, msg.subject) then return msg end
    end
    from = page.next
  until not page[1]
end

-- No index says where: it is looked for from the end, in steps that grow.
local function last_of(self, filters, part)
  local to, step = part.last, 1
  while to >= part.first do
    local from <const>, found = math.max(part.first, to - step + 1), nil
    local at = from
    repeat
      local page <const> = self:read(at, to - at + 1)
      for _, msg in ipairs(page) do
        if msg.offset <= to and wire.wants(filters, msg.subject) then found = msg end
      end
      at = page.next
    until at > to or not page[1]
    if found then return found end
    to, step = from - 1, math.min(step * 8, PAGE)
  end
end

--- One message, by seq, last_by_subj or next_by_subj.
---@param query table
---@return nats.entry?
function Stream:get(query)
  local msg
  if query.last_by_subj then
    msg = last_of(self, { query.last_by_subj }, self:look())
  else
    msg = first_of(self, { query.next_by_subj }, query.seq or 1)
    if msg and not query.next_by_subj and msg.offset ~= query.seq then msg = nil end
  end
  return msg and Stream.entry_of(msg)
end

local function deleted_between(self, first, last)
  local found <const> = {}
  for _, offset in ipairs(self.note and self.note.deleted or {}) do
    if offset >= first and offset <= last then found[#found + 1] = offset end
  end
  table.sort(found)
  return found
end

---@return table
function Stream:state()
  local part <const> = self:look()
  local deleted <const>, last <const> = deleted_between(self, part.first, part.last), last_of(self, {}, part)
  return {
    messages = part.last + 1 - part.first - #deleted, bytes = last and part.bytes + part.stored or 0,
    first_seq = part.last > 0 and part.first or 0, first_ts = wire.time(part.first_ms),
    last_seq = part.last, last_ts = wire.time(last and last.time_ms or 0),
    num_deleted = #deleted, deleted = deleted[1] and deleted or nil,
  }
end

--- The offset behind which a consumer begins.
---@param config table
---@param filters string[]
---@return integer
function Stream:before(config, filters)
  local part <const>, policy <const> = self:look(), config.deliver_policy
  if policy == "last_per_subject" then
    raise("consumer_config", "deliver_policy last_per_subject is supported only in key-value buckets")
  end
  if policy == "all" then return part.first - 1 end
  if policy == "by_start_sequence" then
    return math.max(math.min(config.opt_start_seq - 1, part.last), part.first - 1)
  end
  local first
  if policy == "last" then first = last_of(self, filters, part) end
  if policy == "by_start_time" then
    local at <const> = math.max(text.read_time(config.opt_start_time) or 0, 0)
    first = must(self.stream:read { at = at, count = 1, bytes = true })[1]
  end
  return first and first.offset - 1 or part.last
end

-- ── Taking out ──

--- How many went.
---@param request table seq, keep, filter
---@return integer
function Stream:purge(request)
  if request.filter and request.filter ~= ">" then
    raise("bad_request", "purging by filter is supported only in key-value buckets")
  end
  local part <const> = self:look()
  local to = math.min(request.seq or math.maxinteger, part.last + 1 - (request.keep or 0))
  local deleted <const> = request.keep and deleted_between(self, part.first, part.last) or {}
  for i = #deleted, 1, -1 do
    if deleted[i] >= to then to = to - 1 end
  end
  if to <= part.first then return 0 end
  must(self.stream:trim(to))
  return to - part.first - #deleted_between(self, part.first, to - 1)
end

---@param offset integer
---@param notes myco.septum
function Stream:drop(offset, notes)
  local first <const> = self:look().first
  if not self:get { seq = offset } then raise "no_message" end
  must(self.stream:drop(offset))
  must(notes:update(self.key, function(note)
    self.note = note or {}
    local deleted <const> = deleted_between(self, first, math.maxinteger)
    if #deleted < DELETED_MAX then deleted[#deleted + 1] = offset end
    self.note.deleted = deleted
    return self.note
  end))
end

function Stream:delete() must(self.node.cytoplasm:delete_stream(self.own)) end

return Stream
