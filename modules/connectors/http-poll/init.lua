-- The `http-poll` source polls a URL for records, page by page. With the option `by`, it delivers only newer records.
-- It skips the pages that the server reports as unchanged (ETag, RFC 9110, section 13.1.2).
--
--     GET url?since=VALUE ──→ page 1 ──next──→ page 2 ──next──→ … last page: VALUE becomes the highest value seen
--
-- A position between two pages therefore holds the next page's URL, and the value that applies after the last page.
--
-- Pages can change. If a destination is ahead, the others first receive only the records that it already has. These
-- catch-up pages are counted in `again`, not in `offset`. All destinations then continue from its position.

local core <const> = require "mycorrizal.core"
local etags <const> = require "connectors.http-poll.etags"
local http_client <const> = require "mycorrizal.io.http_client"
local http_endpoint <const> = require "mycorrizal.connector.http_endpoint"
local http_poll_body <const> = require "connectors.http-poll.body"
local http_poll_envelope <const> = require "connectors.http-poll.envelope"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local more_pages <const> = require "connectors.http-poll.more_pages"
local page_shifts <const> = require "connectors.http-poll.page_shifts"
local paging <const> = require "connectors.http-poll.paging"
local redact <const> = require "mycorrizal.util.redact"
local task <const> = require "mycorrizal.task"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"
local watermark <const> = require "connectors.http-poll.watermark"

local PARTITION_NAME <const> = "answers"
local VISITED_URLS_MAX <const> = 10000
local PAGE_SHIFT_RESTARTS_MAX <const> = 5
local RATE_LIMIT_WAIT_MAX_SECONDS <const> = 3600
-- The HTTP statuses with which an API may reject an expired cursor.
local EXPIRED_STATUSES <const> = { [400] = true, [404] = true, [410] = true, [422] = true }

---@alias connectors.http_poll.single_page { url: string, etag: string, read_ms: integer }
---@alias connectors.http_poll.page_etag { url: string, etag: string, next_url: string, seen: string? }

---@class connectors.http_poll.position
---@field offset integer The number of pages read.
---@field again integer? Pages read again after a restart, for destinations that lack them. Not counted in `offset`.
---@field next string? The URL of the next page, during a poll.
---@field page integer? The number of that page within the poll.
---@field count integer? The number of records on the pages before `next`. See more_pages.lua.
---@field total integer? The number of records that those pages announced.
---@field previous string? The URL of the page before `next`, if records can move between pages. See page_shifts.lua.
---@field seen string? The fingerprint of the previous page. See page_shifts.lua.
---@field shape string? The kind of content that the previous page had. See body.lua.
---@field header string? A hash of the previous page's CSV header.
---@field value string? The highest value of `by` in the completed polls. See watermark.lua.
---@field ties string? The hashes of the delivered records whose `by` field equals `value`.
---@field high string? The highest value of `by` so far, during a poll.
---@field high_ties string? The hashes of the delivered records that have the value `high`.
---@field undated string? The hashes of the delivered records whose `by` field is a date such as 9999-12-31.
---@field had_array boolean? The last page with content was a JSON array. See envelope.lua.
---@field pages string? A hash of each page's ETag. See etags.lua.
---@field single connectors.http_poll.single_page? The ETag of a response that showed no sign of pagination.
---@field etag string? The first page's ETag, as earlier releases stored it.
---@field is_upgraded boolean? A complete poll has replaced the single `etag` of an earlier release with `pages`.

---@class connectors.http_poll
---@field options table
---@field context table
---@field endpoint myco.http_endpoint
---@field position connectors.http_poll.position The current position.
---@field stops connectors.http_poll.position[] Later positions that only some destinations stored before a restart.
---@field next_poll_ms number When to send the next request.
---@field batch myco.record.batch
---@field spare_batch myco.record.batch Receives the previous page when it is fetched again to look for moved records.
---@field page_etags table<integer, connectors.http_poll.page_etag> The ETags of the pages that have a next page.
---@field shift_restarts integer How often this poll was restarted because records had moved between pages.
---@field visited table<string, true> Hashes of this poll's pages, to detect a loop.
---@field is_link_fresh boolean? The link to the next page has just arrived, so it has not expired.
---@field restarted_at integer? The number of the page at which an expired cursor last made this poll restart.
---@field is_done boolean? A poll has reached its last page.
---@field warned table<string, true> The topics of the warnings that were logged.

local function is_position_before(a, b)
  return a.offset < b.offset or a.offset == b.offset and (a.again or 0) < (b.again or 0)
end

local function copy_position(position) return merge_tables({ offset = 0 }, position) end

local function open_source(options, context)
  if options.paging and (options.next or not options.page) then
    return nil, "the option `paging` needs the name of a query parameter in the option `page`, and cannot be combined "
      .. "with the option `next`", "EINVAL"
  end
  if options.cursor and (options.next or options.paging or not options.page) then
    return nil, "the option `cursor` needs the name of a query parameter in the option `page`, and cannot be combined "
      .. "with the options `next` and `paging`", "EINVAL"
  end
  local endpoint <const>, message, code = http_endpoint.new(options, context)
  if not endpoint then return nil, message, code end
  local self <const> = {
    options = options, context = context, endpoint = endpoint,
    position = copy_position(context.positions[PARTITION_NAME]), next_poll_ms = 0, batch = context.engine:batch(),
    stops = unrepeatable_source.stops(context, PARTITION_NAME, is_position_before), page_etags = {}, visited = {},
    spare_batch = context.engine:batch(), shift_restarts = 0, warned = {},
  }
  if self.position.next and not paging.same_origin_url(self, self.position.next) then -- The option `url` has changed.
    self.position.next, self.position.page = nil, nil
  end
  return self
end

---@class connectors.http_poll.page: connectors.http_poll.body
---@field seen string? The page's fingerprint. See page_shifts.lua.
---@field next_url string? The URL of the next page.
---@field count integer? The value for the position after this page, as is `total`.
---@field total integer?
---@field response myco.io.http_client.response? Absent if the status was 204 or 304.

-- Returns whether this poll has already seen the page, as when a server ignores the page parameter or its links loop.
local function is_repeated_page(self, url, batch)
  local hash <const> = core.hash((self.options.paging and "" or url) .. batch:json())
  if self.visited[hash] then return true end
  if self.options.paging or (self.position.page or 1) % VISITED_URLS_MAX == 0 then self.visited = {} end
  self.visited[hash] = true
  return false
end

local function warn_once(self, topic, message)
  if not self.warned[topic] then self.context.log("warn", message) end
  self.warned[topic] = true
end

-- Delays the next request if the server asks for that, and returns the error code. GitHub reports its rate limits with
-- status 403, and with either Retry-After or the time at which the limit is reset.
local function back_off(self, response)
  local status <const>, fields <const>, seconds = response.status, response.fields, http_client.retry_after(response)
  if not seconds and (status == 403 or status == 429) and fields["x-ratelimit-remaining"] == "0" then
    local reset_time <const> = tonumber(fields["x-ratelimit-reset"] or "") or 0
    seconds = math.max(0, math.min(reset_time - loop.wall_ms() / 1000, RATE_LIMIT_WAIT_MAX_SECONDS))
  end
  self.next_poll_ms = loop.now_ms() + (seconds or 0) * 1000
  return (http_endpoint.is_transient(status) or seconds and (status == 403 or status < 300)) and "EBUSY" or "EDENIED"
end

-- Returns an error message if the poll would end although more pages follow.
local function check_last_page(self, shown_url, response, body, signals, record_count)
  local announcement <const> = not self.options.partial and more_pages.announcement(self, signals, record_count)
  if not announcement then return nil end
  local message <const> = announcement .. ": set or correct the option `next`, `cursor` or `paging`. If the source "
    .. "reads all that you need, set `partial = true`"
  if not body.is_object or body.path or not announcement:find "^the field" then return message end
  -- The object is itself the record, so the field may be ordinary data, unless it is beside a list of objects.
  if signals.has_more or signals.link and signals.link.value:find '^"%a*:?\\?[/?]' then
    if response.body:find '"%s*:%s*%[%s*{' then return message end
    warn_once(self, "pages", ("%s: %s"):format(shown_url, message))
  end
end

local function read_page(self, url, response, batch)
  local shown_url <const> = redact.text(url)
  local body, message, code = http_poll_body.parse(self, response, batch)
  if not body then return nil, ("%s: %s"):format(shown_url, message), code, true end
  local envelope <const> = http_poll_envelope.parse_envelope(self, response, body)
    or { has_only_error = false, signals = {} }
  local signals <const> = envelope.signals
  more_pages.add_headers(signals, response.fields)
  local following_url, problem = paging.next_url(self, url, response, body, signals.has_more and signals.has_more.value)
  local record_count <const> = batch:count() + #batch:failures()
  -- Some APIs repeat the last cursor at the end.
  if following_url == url and record_count == 0 then following_url = nil end
  local failure <const>, is_certain <const> =
    http_poll_envelope.find_error(self, response, body, envelope, following_url)
  if failure and is_certain then
    local mentions_cursor <const> = response.body:lower():find "cursor" or response.body:lower():find "page.?token"
    return nil, ("%s: %s"):format(shown_url, failure), back_off(self, response), mentions_cursor ~= nil
  end
  if failure then warn_once(self, "error", ("%s: %s"):format(shown_url, failure)) end
  if envelope.other_data then
    problem = ("expected records at the path %s, but the response has %s instead: correct the option `records`")
      :format(body.path, envelope.other_data)
  elseif body.is_omitted and self.position.offset == 0 then
    warn_once(self, "records", ("%s: the response has no list %s, so it counts as empty"):format(shown_url, body.path))
  end
  problem = problem or not following_url and check_last_page(self, shown_url, response, body, signals, record_count)
  if problem then return nil, ("%s: %s"):format(shown_url, problem), "EINVAL" end
  local count <const>, total <const> = more_pages.tally(self.position, signals, record_count)
  return {
    batch = batch, next_url = following_url, response = response, shape = body.shape, header = body.header,
    count = count, total = total,
    seen = page_shifts.fingerprint(self.options, batch, following_url), is_array = body.is_array,
  }
end

---@return connectors.http_poll.page?
---@return string? message
---@return string? code
---@return boolean? may_be_expired The error is one that an expired cursor causes.
local function fetch_page(self, url, batch, cached)
  local etag <const> = cached and cached.etag
  local response <const>, message, code = self.endpoint:request(
    { url = url, response_max = self.options.page_max, headers = { ["If-None-Match"] = etag } },
    { Accept = "application/json, */*;q=0.5" })
  if not response then return nil, code == "ETOOBIG" and message .. ": raise `page_max`" or message, code end
  local status <const> = response.status
  if status == 200 or status == 203 then return read_page(self, url, response, batch) end
  batch:turn()
  if status == 204 then return { batch = batch } end
  if status == 304 and etag then return { batch = batch, next_url = cached.next_url, seen = cached.seen } end
  return nil, ("%s returned status %s"):format(redact.text(url), message or status),
    back_off(self, response), EXPIRED_STATUSES[status]
end

local function return_to_first_page(self)
  self.position = copy_position(self.position)
  self.position.next, self.position.page, self.page_etags, self.visited = nil, nil, {}, {}
end

-- Restarts the poll at its first page after an error that may mean an expired cursor. Returns false instead if the poll
-- got no further since the last such restart, because then the cursor is not the cause.
local function restart_if_cursor_expired(self, message)
  local page_number <const> = self.position.page or 2
  if not self.position.next or self.options.paging or self.is_link_fresh or page_number <= (self.restarted_at or 0) then
    return false
  end
  self.context.log("warn", message .. "; the cursor may have expired, so the poll restarts at its first page")
  self.restarted_at = page_number
  return_to_first_page(self)
  return true
end

local function restart_poll_after_page_shift(self)
  if self.shift_restarts == PAGE_SHIFT_RESTARTS_MAX then
    return nil, ("the pages of %s keep shifting while they are read, so records could be skipped: use larger pages or "
      .. "a cursor, and set `unique` to a field that identifies a record")
      :format(redact.text(self.position.next)), "EINVAL"
  end
  self.context.log("warn",
    "the API's records have shifted by a page or more while they were read, so the poll restarts at its first page")
  self.shift_restarts = self.shift_restarts + 1
  return_to_first_page(self)
  return false
end

-- Looks for records that the API shifted to the previous page after that was read. If there are none, returns `page`.
-- Otherwise steps back, and returns the previous page with only those records. Returns false if the poll restarts.
local function recover_shifted_records(self, page)
  local position <const> = self.position
  if not position.next or not position.seen or not self.options.by then return page end
  if page_shifts.find_seen_rows(self.options, page.batch, position.seen) then return page end
  local cached_page <const> = self.page_etags[(position.page or 0) - 1]
  local reread_page <const>, message, code, may_be_expired =
    fetch_page(self, position.previous, self.spare_batch,
      cached_page and cached_page.seen == position.seen and cached_page or nil)
  if not reread_page then return nil, message, code, may_be_expired end
  if reread_page.seen == position.seen then return page end
  local rows <const> = page_shifts.find_seen_rows(self.options, reread_page.batch, position.seen)
  if not rows then return restart_poll_after_page_shift(self) end
  if #rows == reread_page.batch:count() then return page end
  for _, row in ipairs(rows) do reread_page.batch:drop(row) end
  -- End the poll if the page after this one was empty, so that a steady flow of records cannot prolong it forever.
  if not page.next_url and page.batch:count() + #page.batch:failures() == 0 then reread_page.next_url = nil end
  self.position, self.visited = copy_position(position), {}
  self.position.next, self.position.page = position.previous, position.page and position.page - 1
  return reread_page
end

local function next_url(self) return self.position.next or paging.first_page_url(self.options, self.position.value) end

-- Returns the page at next_url(), false if the poll has restarted, or an error as fetch_page() does.
local function next_page(self)
  local url <const> = next_url(self)
  local page <const>, message, code, may_be_expired = fetch_page(self, url, self.batch,
    etags.conditional_etag(self, url))
  if not page then return nil, message, code, may_be_expired end
  local checked_page
  checked_page, message, code, may_be_expired = recover_shifted_records(self, page)
  if checked_page == page and page.response and page.next_url and is_repeated_page(self, url, page.batch) then
    return nil, redact.text(url) .. " repeats an earlier page: check the options `next`, `page` and `paging`", "EINVAL"
  end
  return checked_page, message, code, may_be_expired
end

-- Drops the page's records that were already delivered. Returns the position after the page, or nil and a message.
local function advance_past_page(self, url, page, limit)
  local position <const>, new_position <const> = self.position, copy_position(self.position)
  if page.response then
    local is_page_unchanged
    is_page_unchanged, new_position.pages, new_position.etag = etags.is_page_unchanged(self, page.response)
    if is_page_unchanged then page.batch:turn() end
    if not limit then new_position.single = etags.store_etag(self, url, page.response, page.next_url, page.seen) end
  end
  local order_doubts <const> = {}
  new_position.high, new_position.high_ties, new_position.undated =
    watermark.drop_delivered_records(page.batch, self.options, position, limit, order_doubts)
  local problem <const> = watermark.report_order_ambiguity(self.options.by, order_doubts,
    function(...) warn_once(self, ...) end)
  if problem then return nil, problem end
  if new_position.high_ties == watermark.ALL_TIES and (position.high_ties or position.ties) ~= watermark.ALL_TIES then
    self.context.log("warn", ("more than %d records have the same value in the field %s, so later records with that "
      .. "value are not delivered"):format(watermark.TIES_MAX, self.options.by))
  end
  new_position.next = page.next_url
  new_position.page = page.next_url and (position.page or not position.next and 1) and (position.page or 1) + 1 or nil
  new_position.count, new_position.total = page.next_url and page.count, page.next_url and page.total
  new_position.seen = page.next_url and page.seen
  new_position.previous = new_position.seen and paging.same_origin_url(self, url)
  if page.shape then new_position.had_array = page.is_array or nil end
  if page.shape or not page.next_url then
    new_position.shape, new_position.header = page.next_url and page.shape, page.next_url and page.header
  end
  return new_position
end

-- Returns the page's records before `stops[1]`, for the destinations that were behind that position at a restart.
local function page_for_lagging_destinations(self, url, page)
  local position <const>, stop <const> = self.position, self.stops[1]
  local next_position <const>, problem <const> = advance_past_page(self, url, page, stop)
  if not next_position then return nil, problem, "EINVAL" end
  next_position.again = (position.again or 0) + 1
  local next_page_url <const> = page.next_url
  local has_caught_up <const> = not next_page_url or next_page_url == stop.next and position.value == stop.value
    or not is_position_before(next_position, stop)
  self.position = has_caught_up and table.remove(self.stops, 1) or next_position
  if has_caught_up then self.visited = {} end
  return page.batch, PARTITION_NAME, self.position
end

-- Moves the position past a page. Returns false if the page has no new records and the position stays the same.
local function advance_position(self, page, updated)
  local position <const> = self.position
  updated.offset, updated.again = position.offset + 1, nil
  if not page.next_url then
    if self.options.by then updated.value, updated.ties = updated.high, updated.high_ties end
    updated.high, updated.high_ties, updated.is_upgraded = nil, nil, updated.etag and updated.pages and true
    self.next_poll_ms, self.is_done = loop.now_ms() + self.options.every * 1000, true
    self.restarted_at, self.shift_restarts, self.visited = nil, 0, {}
  end
  local has_changed <const> = updated.next or position.next or updated.ties ~= position.ties
    or updated.pages ~= position.pages or updated.single ~= position.single or updated.had_array ~= position.had_array
  if has_changed or page.batch:count() > 0 or page.batch:failures()[1] then self.position = updated end
  return self.position == updated
end

local function read(self)
  while not (self.context.once and self.is_done) do
    if loop.now_ms() < self.next_poll_ms then task.sleep((self.next_poll_ms - loop.now_ms()) / 1000) end
    local page <const>, message, code, may_be_expired = next_page(self)
    local is_poll_restarted <const> = page == false or may_be_expired and restart_if_cursor_expired(self, message)
    self.is_link_fresh = page ~= nil
    if not page and not is_poll_restarted then return nil, message, code end
    local url <const> = next_url(self)
    if page and self.stops[1] then return page_for_lagging_destinations(self, url, page) end
    if page then
      local new_position <const>, problem <const> = advance_past_page(self, url, page)
      if not new_position then return nil, problem, "EINVAL" end
      if advance_position(self, page, new_position) then return page.batch, PARTITION_NAME, self.position end
    end
  end
  return nil
end

return {
  name = "http-poll", title = "HTTP polling", kind = "source", native = "curl",
  doc = "Polls an HTTP API for records at a fixed interval, and follows its pagination.",
  options = require "connectors.http-poll.options",
  before = is_position_before,
  open = open_source,
  read = read,
  close = function(self) self.endpoint:close() end,
}
