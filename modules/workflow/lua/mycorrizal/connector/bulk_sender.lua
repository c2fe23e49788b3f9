-- Batching, compression and retries for destinations that send many records in one HTTP request. A protocol encodes the
-- records and reads the responses. This module decides what is sent again, and what becomes a failed record.
--
-- The sender never waits between retries. Instead, write() fails, and the workflow calls it again later with the same
-- `at` table (the batch's position). The sender then continues with the records that are not delivered yet.

local base64 <const> = require "mycorrizal.util.base64"
local common_options <const> = require "mycorrizal.connector.bulk_sender_options"
local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.io.http"
local http_client <const> = require "mycorrizal.io.http_client"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local redact <const> = require "mycorrizal.util.redact"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local ROWS_PER_YIELD <const> = 256
local BYTES_PER_YIELD <const> = 256 << 10
local RESPONSE_BYTES_MAX <const> = 32 << 20 -- Large, because a response can contain an error for each record.
local REASON_LENGTH_MAX <const> = 500

local RECORD_ERROR_STATUSES <const> = { [400] = true, [409] = true, [413] = true, [422] = true }

---@class myco.bulk_sender.entry An encoded record.
---@field row integer
---@field data string
---@field key string? Entries with the same key overwrite each other, so their order matters.
---@field group string? Entries with the same group name are put together by M.groups().

---@class myco.bulk_sender.result Why the server did not store an entry.
---@field reason string
---@field code string? If set, the error is temporary and the entry is sent again. If nil, the record fails for good.

--- Encodes one record. Returns its entry's `data`, `key` and `group`, or nil and the reason for rejecting the record.
--- A fourth result is the `data` and `key` of another entry, which is sent before the record's own.
---@alias myco.bulk_sender.encode fun(row: integer, json: string): string?, string?, string?, table?

---@class myco.bulk_sender.protocol
---@field name string
---@field title string
---@field doc string
---@field options table<string, table> The options in addition to the common ones.
---@field api string The name of the API, for messages.
---@field path string Appended to the URL, unless the URL already ends with it.
---@field query string?
---@field content_type string
---@field headers (fun(options: table): table<string, string>)?
---@field authorization (fun(options: table): string?)? The Authorization header for the protocol's own credentials.
---@field check (fun(options: table): string?, string?)? Returns an option that is wrong, and the reason.
---@field open fun(options: table, context: table): table?, string? Returns the state to pass to `encoder`, or an error.
---@field encoder fun(state: table, batch: myco.record.batch, changes: myco.keyed_changes): myco.bulk_sender.encode
---@field change_key (fun(options: table): string?)? Returns the key field, if change records are applied.
---@field removal_check (fun(state: table, batch: myco.record.batch): myco.keyed_changes.removal_check)?
---@field error_code (fun(response: table): string?)? Replaces M.retry_code() for the response to a request.
---@field may_split (fun(response: table): boolean)? Whether a rejected request may be sent again in halves (default).
---@field body fun(entries: myco.bulk_sender.entry[]): string
---@field read fun(response: table, count: integer, entries: table, sender: myco.bulk_sender): table?, string? Reads a
--- 2xx response. Returns the results by index and an optional warning, or nil if it does not confirm the request.
---@field explain (fun(response: table): string?)? Extracts the message from an error response.

---@class myco.bulk_sender.job Tracks the delivery of one batch across retries.
---@field at table? The batch's position, as passed to write(). A call with the same table is a retry of this batch.
---@field requests myco.bulk_sender.entry[][] The requests that remain. The last element is sent next.
---@field failures { row: integer, reason: string }[]

---@class myco.bulk_sender
---@field protocol myco.bulk_sender.protocol
---@field state table The result of the protocol's open().
---@field options table
---@field client myco.io.http_client
---@field url string
---@field shown_url string The URL without its secrets.
---@field headers table<string, string>
---@field secrets string[]
---@field log fun(level: string, message: string)
---@field job myco.bulk_sender.job?
---@field compressor userdata?
---@field pause { until_ms: number, message: string, code: string }? Suspends sending, as a Retry-After header asked.
---@field warning string? The server's last warning, remembered so that it is not logged twice in a row.
local BulkSender <const> = {}
BulkSender.__index = BulkSender

--- Returns the error code for retrying after the HTTP error `status`, or nil if the records themselves are invalid.
---@param status integer
---@return string?
function M.retry_code(status)
  if RECORD_ERROR_STATUSES[status] then return nil end
  return http_client.is_transient(status) and "EBUSY" or "EDENIED"
end

--- Collects the data of the entries by group, in order of first appearance.
---@param entries myco.bulk_sender.entry[]
---@return { name: string, [integer]: string }[]
function M.groups(entries)
  local entry_groups <const>, by_name <const> = {}, {}
  for _, entry in ipairs(entries) do
    local name <const> = entry.group or ""
    if not by_name[name] then
      by_name[name] = { name = name }
      entry_groups[#entry_groups + 1] = by_name[name]
    end
    table.insert(by_name[name], entry.data)
  end
  return entry_groups
end

-- Returns one Authorization header value for each kind of credentials that is set in `options`.
local function authorization_values(protocol, options)
  local headers <const> = {}
  if options.user then headers[1] = "Basic " .. base64.encode(options.user .. ":" .. (options.password or "")) end
  if options.token then headers[#headers + 1] = "Bearer " .. options.token end
  headers[#headers + 1] = protocol.authorization and protocol.authorization(options)
  return headers
end

local function check_options(protocol, options)
  for name, value in pairs(options) do
    if value == "" and name:find "_field$" and name ~= "time_field" then return name, name .. " must name a field" end
  end
  if options.password and not options.user then return "password", "password is set, so user must be set too" end
  if #authorization_values(protocol, options) > 1 then
    return options.token and "token" or "user", "several kinds of credentials are set: remove all but one"
  end
  if protocol.check then return protocol.check(options) end
end

local function endpoint_url(protocol, url)
  local base_url, query <const> = url:match "^([^?#]*)%??([^#]*)"
  base_url = base_url:gsub("/+$", "")
  if base_url:sub(-#protocol.path) ~= protocol.path then base_url = base_url .. protocol.path end
  local query_parts <const> = { query ~= "" and query or nil }
  query_parts[#query_parts + 1] = protocol.query
  return query_parts[1] and base_url .. "?" .. table.concat(query_parts, "&") or base_url, redact.text(base_url)
end

local function request_headers(protocol, options)
  local headers <const> = {}
  local function set_header(name, value) headers[tostring(name):lower()] = value and tostring(value) end
  set_header("Content-Type", protocol.content_type)
  for name, value in pairs(options.headers) do set_header(name, value) end
  for name, value in pairs(protocol.headers and protocol.headers(options) or {}) do set_header(name, value) end
  for _, value in ipairs(authorization_values(protocol, options)) do set_header("Authorization", value) end
  set_header("Content-Encoding", options.compression == "gzip" and "gzip" or nil)
  return headers
end

---@return myco.bulk_sender?
---@return string? message
---@return string? code
local function open_sender(protocol, options, context)
  local _, problem <const> = check_options(protocol, options)
  if problem then return nil, problem, "EINVAL" end
  local address <const>, url_problem <const>, url_code <const> = http.parse_url(options.url)
  if not address then return nil, url_problem, url_code end
  local protocol_state <const>, state_problem <const> = protocol.open(options, context)
  if not protocol_state then return nil, state_problem, "EINVAL" end
  local client <const>, message, code = http_client.new {
    ca = relative_path(options.ca, context), timeout = options.timeout, response_max = RESPONSE_BYTES_MAX,
  }
  if not client then return nil, message, code end
  local url <const>, shown_url <const> = endpoint_url(protocol, options.url)
  local headers <const> = request_headers(protocol, options)
  local secrets <const> = http.secrets_of(options.url, headers)
  secrets[#secrets + 1] = options.password
  local sender <const> = setmetatable({
    protocol = protocol, state = protocol_state, options = options, client = client, url = url, shown_url = shown_url,
    headers = headers, secrets = secrets, log = context.log,
  }, BulkSender)
  return sender
end

function BulkSender:gzip(body)
  local stream <const>, chunks <const> = self.compressor or assert(core.pack_open "gzip"), {}
  self.compressor = nil -- Detached while in use, so a cancelled task cannot leave a half-written stream for reuse.
  for first = 1, math.max(#body, 1), BYTES_PER_YIELD do
    local last_byte <const> = first + BYTES_PER_YIELD - 1
    if first > 1 then task.yield() end
    chunks[#chunks + 1] = assert(core.pack_next(stream, body:sub(first, last_byte), last_byte >= #body))
  end
  self.compressor = stream
  return table.concat(chunks)
end

function BulkSender:post(entries)
  local body <const> = self.protocol.body(entries)
  return self.client:request {
    url = self.url, headers = self.headers, body = self.options.compression == "gzip" and self:gzip(body) or body,
  }
end

--- Requests the server's resource at `path`, with the same credentials. A JSON `query` makes the request a POST.
function BulkSender:get(path, query)
  local headers <const>, base_url <const> = merge_tables(self.headers), self.url:match "^[^?]*"
  headers["content-encoding"], headers["content-type"] = nil, "application/json"
  local url <const> = base_url:sub(1, -#self.protocol.path - 1) .. path
  return self.client:request { method = query and "POST" or "GET", url = url, headers = headers, body = query }
end

-- Makes text from the server safe to log: removes secrets, line breaks and invalid UTF-8, and limits the length.
function BulkSender:sanitize(message)
  local line <const> = redact.text(message:sub(1, 1 << 16), self.secrets):gsub("%s+", " "):sub(1, REASON_LENGTH_MAX)
  local _, invalid_at <const> = utf8.len(line)
  return text.printable((line:sub(1, (invalid_at or 0) - 1):gsub(" $", "")))
end

function BulkSender:describe(response)
  local error_detail <const> = self:sanitize(self.protocol.explain and self.protocol.explain(response) or response.body)
  return error_detail ~= "" and ("%d: %s"):format(response.status, error_detail) or tostring(response.status)
end

function BulkSender:error_message(response)
  local status <const> = response.status
  local status_phrase = "responds"
  if status == 401 or status == 403 then
    status_phrase = "rejects the credentials"
  elseif status >= 300 and status < 400 and response.fields.location then
    status_phrase = ("redirects to %s"):format(self:sanitize(response.fields.location))
  elseif status < 300 then
    status_phrase = ("does not confirm the records in the format of %s. It responded"):format(self.protocol.api)
  end
  return ("the endpoint %s %s with status %s"):format(self.shown_url, status_phrase, self:describe(response))
end

local function read_changes(self, batch)
  local protocol <const> = self.protocol
  local changes <const> = keyed_changes.read(batch, protocol.change_key and protocol.change_key(self.options))
  if protocol.removal_check and (next(changes.deletes) or next(changes.old_keys)) then
    keyed_changes.check_removals(changes, protocol.removal_check(self.state, batch))
  end
  return changes
end

-- Encodes a batch and divides it into requests.
---@return myco.bulk_sender.job
function BulkSender:prepare(batch, changes)
  local encode_row <const> = self.protocol.encoder(self.state, batch, changes)
  local lines <const>, last_row <const> = batch:sample(1, batch:count())
  local requests <const>, failures <const> = {}, {}
  local entries, size = nil, 0
  local function add_entry(row, data, key, group)
    if not entries or #entries == self.options.many or size + #data > self.options.request_size then
      entries, size = {}, 0
      table.insert(requests, 1, entries)
    end
    entries[#entries + 1], size = { row = row, data = data, key = key, group = group }, size + #data
  end
  for row = 1, last_row do
    local data, key_or_reason, group, preceding
    if lines[row] then data, key_or_reason, group, preceding = encode_row(row, lines[row]) end
    if data then
      if preceding then add_entry(row, preceding.data, preceding.key) end
      add_entry(row, data, key_or_reason, group)
    elseif lines[row] then
      failures[#failures + 1] = { row = row, reason = key_or_reason }
    end
    if row % ROWS_PER_YIELD == 0 then task.yield() end
  end
  return { requests = requests, failures = failures }
end

-- Records the failed entries of the current request, and queues those to retry. An entry that was stored is also sent
-- again if an earlier entry with its key is retried, because that retry would overwrite it with an older value.
function BulkSender:apply_results(job, results)
  local entries <const>, to_retry <const>, retried_keys <const> = table.remove(job.requests), {}, {}
  local retry_cause
  for i, entry in ipairs(entries) do
    local result <const> = results[i]
    if result and not result.code then
      job.failures[#job.failures + 1] = { row = entry.row, reason = self:sanitize(result.reason) }
    elseif result or retried_keys[entry.key] then
      to_retry[#to_retry + 1], retry_cause = entry, retry_cause or result
      if entry.key then retried_keys[entry.key] = true end
    end
  end
  if not retry_cause then return true end
  job.requests[#job.requests + 1] = to_retry
  if #to_retry < #entries and job.at.progress then job.at.progress() end
  return nil, ("the endpoint %s does not accept some records, with status %s")
    :format(self.shown_url, self:sanitize(retry_cause.reason)), retry_cause.code
end

-- Splits a rejected request in two, to find the invalid records. If it cannot be split, its records fail.
function BulkSender:split(job, response)
  local entries <const> = table.remove(job.requests)
  local half_count <const> = #entries // 2
  if half_count == 0 or self.protocol.may_split and not self.protocol.may_split(response) then
    local reason = self:describe(response)
    if reason == tostring(response.status) then reason = "the endpoint rejects the record with status " .. reason end
    if response.status == 413 then reason = reason .. " (the record is larger than the server's limit)" end
    if half_count > 0 then reason = reason .. " (the whole request fails, but this record may have been stored)" end
    for _, entry in ipairs(entries) do job.failures[#job.failures + 1] = { row = entry.row, reason = reason } end
  else
    job.requests[#job.requests + 1] = table.move(entries, half_count + 1, #entries, 1, {})
    job.requests[#job.requests + 1] = table.move(entries, 1, half_count, 1, {})
  end
  return true
end

function BulkSender:handle_response(job, response)
  if response.status >= 300 then
    local code = M.retry_code(response.status)
    if self.protocol.error_code then code = self.protocol.error_code(response) end
    if code then return nil, self:error_message(response), code end
    return self:split(job, response)
  end
  local entries <const> = job.requests[#job.requests]
  local results <const>, warning <const> = self.protocol.read(response, #entries, entries, self)
  if not results then return nil, self:error_message(response), "EDENIED" end
  if warning and warning ~= self.warning then
    self.warning = warning
    self.log("warn", ("the endpoint %s warns: %s"):format(self.shown_url, self:sanitize(warning)))
  end
  return self:apply_results(job, results)
end

function BulkSender:send_next(job)
  local retry_pause <const> = self.pause
  if retry_pause and loop.now_ms() < retry_pause.until_ms then return nil, retry_pause.message, retry_pause.code end
  local response <const>, post_problem <const>, post_code <const> = self:post(job.requests[#job.requests])
  if not response then return nil, post_problem, post_code end
  local ok <const>, message, code = self:handle_response(job, response)
  local delay_s <const> = not ok and http_client.retry_after(response)
  self.pause = delay_s and { until_ms = loop.now_ms() + delay_s * 1000, message = message, code = code } or nil
  return ok, message, code
end

function BulkSender:write(batch, at)
  if not self.job or self.job.at ~= at then
    local changes <const> = read_changes(self, batch)
    if changes.problem then return keyed_changes.stop(changes, batch, at) end
    self.job = self:prepare(batch, changes)
    self.job.at = at
  end
  local write_job <const> = self.job --[[@as myco.bulk_sender.job]]
  while write_job.requests[1] do
    local ok <const>, message, code = self:send_next(write_job)
    if not ok then return nil, message, code end
    if at.progress then at.progress() end
  end
  self.job = nil
  table.sort(write_job.failures, function(a, b) return a.row < b.row end)
  return true, write_job.failures
end

function BulkSender:close() self.client:close() end
BulkSender.__close = BulkSender.close

-- Tests the endpoint by sending a request without records. A "bad request" response counts as success, because servers
-- check the path and the credentials before the body.
local function dry_run(protocol, options, context, batch)
  local sender <close>, open_problem <const> = open_sender(protocol, options, context)
  if not sender then return nil, open_problem end
  local response <const>, message = sender:post {}
  if not response then return nil, message end
  if response.status >= 300 and M.retry_code(response.status) then return nil, sender:error_message(response) end
  if not batch then return {} end
  local changes <const> = read_changes(sender, batch)
  return changes.problem and { changes.problem } or sender:prepare(batch, changes).failures
end

--- Returns the destination connector for a protocol.
---@param protocol myco.bulk_sender.protocol
---@return table
function M.destination(protocol)
  local options <const> = merge_tables(common_options, protocol.options)
  return {
    name = protocol.name, title = protocol.title, doc = protocol.doc, kind = "destination", options = options,
    native = "curl", batch = "1MiB", write = BulkSender.write, close = BulkSender.close,
    check = function(step) return check_options(protocol, step.options) end,
    open = function(step_options, context) return open_sender(protocol, step_options, context) end,
    would = function(step_options, context, batch) return dry_run(protocol, step_options, context, batch) end,
    unchecked = "whether the server accepts the records, because a dry run sends none",
  }
end

-- The names in version 0.2.0.
BulkSender.apply, BulkSender.clean = BulkSender.apply_results, BulkSender.sanitize
BulkSender.handle = BulkSender.handle_response

return M
