-- Records that an address gives who asks for them: page by page, and again every so often. Where a field says how new a
-- record is, only newer ones come; where the server says that nothing has changed (ETag, RFC 9110 13.1.2), none do.
--
--     GET url?since=VALUE ──→ page 1 ──next──→ page 2 ──next──→ … the last one: from now on VALUE is the largest seen
--
-- So a position between two pages has the next one, and the value that counts once all have been read.
--
-- Pages change. Where a destination is ahead, they are read for the others with only the records that it has, too, and
-- count as no pages of their own (`again`); then all go on where it is.

local ahead <const> = require "mycorrizal.connector.unrepeatable_source"
local beside <const> = require "mycorrizal.connector.relative_path"
local form <const> = require "mycorrizal.connector.format_detection"
local http <const> = require "mycorrizal.io.http"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local record <const> = require "mycorrizal.record"
local redact <const> = require "mycorrizal.redact"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local PART <const> = "answers"
local WORDS_MAX <const> = 200

local OPTIONS <const> = {
  url = { type = "string", required = true, address = true, doc = "URL to poll, starting with http:// or https://" },
  every = { type = "duration", default = "1m", min = 0.1, doc = "polling interval" },
  by = { type = "string", doc = "field whose value increases with each new record, such as an ID or a timestamp" },
  since = { type = "string", doc = "query parameter that tells the API where to resume; it is set to the highest value "
    .. "read so far in the `by` field" },
  next = {
    type = "string",
    doc = "response field, such as meta.next, that holds the URL or the cursor of the next page (default: use the Link "
      .. "header)",
  },
  page = { type = "string", doc = "name of the query parameter in which to send the next page's cursor (see `next`)" },
  headers = {
    type = "table", default = {}, address = true, doc = 'additional request headers, such as { ["X-Shop"] = "berlin" }',
  },
  token = {
    type = "string", secret = true, address = true,
    doc = 'bearer token for the Authorization header; use secret "FILE" to read it from a file',
  },
  ca = {
    type = "string", address = true, doc = "file of CA certificates to trust (default: the system's CA certificates)",
  },
  timeout = { type = "duration", default = "30s", min = 0.001, doc = "maximum time to wait for a response" },
  page_max = { type = "size", default = "16MiB", max = 48 << 20, doc = "maximum size of one response page" },
}
for name, option in pairs(form.options) do OPTIONS[name] = option end

---@alias connectors.http_poll.at { offset: integer, again: integer?, value: string?, high: string?, next: string?,
--- etag: string? }

---@class connectors.http_poll
---@field private options table
---@field private context table
---@field private fields table<string, string>
---@field private at connectors.http_poll.at the position
---@field private stops connectors.http_poll.at[] where destinations are already
---@field private due_ms number when to ask again
---@field private batch myco.record.batch

local function is_before(a, b)
  return a.offset < b.offset or a.offset == b.offset and (a.again or 0) < (b.again or 0)
end

local function open(options, context)
  local address <const>, message, code = http.parse_url(options.url)
  if not address then return nil, message, code end
  local fields = { Accept = "application/json, */*;q=0.5" }
  for name, value in pairs(options.headers) do fields[name] = tostring(value) end
  if options.token then fields.Authorization = "Bearer " .. options.token end
  local at = { offset = 0 }
  for name, value in pairs(context.positions[PART] or {}) do at[name] = value end
  return {
    options = options, context = context, fields = fields, at = at, due_ms = 0, batch = context.engine:batch(),
    stops = ahead.stops(context, PART, is_before),
  }
end

-- ── Addresses ──

local function escape(value)
  return (value:gsub("[^%w%-._~]", function(char) return ("%%%02X"):format(char:byte()) end))
end

local function with_parameter(url, name, value)
  local before, after = url:match "^([^?]*)%??(.*)$"
  local kept = {}
  for part in after:gmatch "[^&]+" do
    if part:match "^[^=]*" ~= name then kept[#kept + 1] = part end
  end
  kept[#kept + 1] = ("%s=%s"):format(name, escape(value))
  return ("%s?%s"):format(before, table.concat(kept, "&"))
end

-- An address as one that names another means it; nil: it leads to another host, and the token stays here.
local function follow(url, named)
  local origin <const> = url:match "^https?://[^/?#]+"
  if named:find "^https?://" then return named:match "^https?://[^/?#]+" == origin and named or nil end
  if named:sub(1, 1) == "/" then return origin .. named end
  if named:sub(1, 1) == "?" then return url:match "^[^?]*" .. named end
  return url:match "^[^?]*/" .. named
end

local function inside(value, path)
  for name in path:gmatch "[^.]+" do value = type(value) == "table" and value[name] or nil end
  return value
end

-- The next page; nil: this was the last. A message: it can't be had.
local function next_of(self, url, response)
  local options <const> = self.options
  local named = (response.fields.link or ""):match '<([^>]*)>%s*;[^,]*rel="?next"?'
  if options.next then
    local found = inside(json.decode(response.body), options.next)
    named = found and found ~= "" and tostring(found) or nil
    if named and options.page then return with_parameter(url, options.page, named) end
  end
  if not named then return nil end
  local address <const> = follow(url, named)
  return address, not address and ("the link to the next page points to a different server and is not followed: %s")
    :format(redact.text(named)) or nil
end

-- ── Asking ──

local function ask(self, url)
  local session <close>, message, code = http.dial(url, beside(self.options.ca, self.context))
  if not session then return nil, message, code end
  session:allow(self.options.page_max)
  local fields <const> = { Connection = "close" }
  for name, value in pairs(self.fields) do fields[name] = value end
  if not self.at.next then fields["If-None-Match"] = self.at.etag end
  return session:request("GET", assert(http.parse_url(url)).target, nil, fields)
end

-- A page; false: nothing has changed.
local function get(self, url)
  local response <const>, message, code = task.deadline(self.options.timeout, ask, self, url)
  if not response then return nil, ("%s: %s"):format(redact.text(url), message), code end
  local status <const> = response.status
  if status == 200 then return response end
  if status == 304 or status == 204 then return false end
  local body <const> = redact.text(response.body, http.secrets_of(url, self.fields))
  local words <const> = text.printable((body:gsub("%s+", " "):sub(1, WORDS_MAX)))
  local wait <const> = tonumber(response.fields["retry-after"])
  if wait then self.due_ms = loop.now_ms() + math.min(wait, 3600) * 1000 end
  local is_passing <const> = status == 408 or status == 429 or status >= 500
  return nil, ("%s returned status %d: %s"):format(redact.text(url), status, words),
    is_passing and "EBUSY" or "EDENIED"
end

-- ── Records ──

local function parse(self, body)
  local said <const> = form.said(self.options)
  if said.path then said.format = said.format or "json" end -- of one line it could be lines of JSON, too
  local sniff, message, code = record.sniff { options = said, once = true }
  if not sniff then return nil, message, code end
  sniff:feed(body, true)
  local found
  found, message, code = sniff:found()
  if not found then
    return nil, ("cannot detect the format of the response from %s: %s"):format(redact.text(self.options.url), message),
      code
  end
  local batch <const> = self.batch
  batch:turn()
  batch:seek(0, 0)
  if not found.format then return batch end
  local parser
  parser, message, code = self.context.engine:parser(found.format, found.options)
  if not parser then return nil, message, code end
  batch:encoding(found.encoding)
  local done
  done, message, code = batch:fill(body:sub(found.begin + 1))
  if done then done, message, code = parser:parse(batch, true) end
  if not done then return nil, message, code end
  return batch
end

local function is_newer(value, than)
  if not than then return true end
  local first, second = tonumber(value), tonumber(than)
  if first and second then return first > second end
  return value > than
end

-- Drops what came before, and what lies beyond `most`; the largest value so far.
local function keep_new(self, batch, most)
  local by <const>, high = self.options.by, self.at.high or self.at.value
  if not by then return nil end
  for row, value in pairs(batch:column(by)) do
    if value and is_newer(value, self.at.value) and not (most and is_newer(value, most)) then
      high = is_newer(value, high) and value or high
    elseif value then
      batch:drop(row)
    end
  end
  return high
end

local function url_now(self)
  local options <const>, at = self.options, self.at
  local following <const> = at.next and follow(options.url, at.next) -- `url` may be another one now
  if following then return following end
  return options.since and at.value and with_parameter(options.url, options.since, at.value) or options.url
end

-- A page for those who are behind the nearest stop.
local function catch_up(self, batch, following)
  local at <const>, to <const> = self.at, self.stops[1]
  local again <const> = {
    offset = at.offset, again = (at.again or 0) + 1, next = following, value = at.value,
    high = keep_new(self, batch, to.high or to.value),
  }
  local is_there <const> = not following or following == to.next and at.value == to.value or not is_before(again, to)
  self.at = is_there and table.remove(self.stops, 1) or again
  return batch, PART, self.at
end

local function read(self)
  local options <const> = self.options
  while true do
    if self.context.once and self.is_done then return nil end
    if loop.now_ms() < self.due_ms then task.sleep((self.due_ms - loop.now_ms()) / 1000) end
    local url <const> = url_now(self)
    local response, message, code = get(self, url) ---@type any, any, any
    if response == nil then return nil, message, code end
    local following, batch
    if response then
      following, message = next_of(self, url, response)
      if message then return nil, message, "EINVAL" end
      batch, message, code = parse(self, response.body)
      if not batch then return nil, message, code end
    end
    if self.stops[1] then return catch_up(self, batch or self.context.engine:batch(), following) end
    if not following then self.due_ms, self.is_done = loop.now_ms() + options.every * 1000, true end
    if batch then
      local high <const>, offset <const> = keep_new(self, batch), self.at.offset + 1
      local is_first <const>, etag = not self.at.next, self.at.etag
      if is_first then etag = response.fields.etag end
      self.at = following and { offset = offset, next = following, etag = etag, value = self.at.value, high = high }
        or { offset = offset, etag = etag, value = high }
      -- Of a last page it has to be known, too, that it was read: else the next run would ask for it alone.
      if batch:count() > 0 or batch:failures()[1] or following or not is_first then return batch, PART, self.at end
    end
  end
end

return {
  name = "http-poll", title = "HTTP polling", kind = "source",
  doc = "Polls an HTTP API for records at a fixed interval, and follows its pagination.",
  options = OPTIONS,
  before = is_before,
  open = open,
  read = read,
  close = function() end,
}
