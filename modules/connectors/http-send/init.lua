-- Records for whoever takes them over HTTP: a request for each, or for many. Each has a key of its own, which is the
-- same when it is sent again, also after a crash: so a server that looks at Idempotency-Key has it once. What answers
-- mean is in RFC 9110, 15, and how long to wait in 10.2.3.

local core <const> = require "mycorrizal.core"
local requests <const> = require "connectors.http-send.requests"

local OPTIONS <const> = {
  url = {
    type = "string", required = true, address = true,
    doc = "URL to send the records to, starting with http:// or https://",
  },
  method = {
    type = "string", default = "POST", choices = { "POST", "PUT", "PATCH" }, doc = "HTTP method of the requests",
  },
  as = {
    type = "string", default = "record", choices = { "record", "list", "lines" },
    doc = "request body format: one record, a JSON array of records, or one record per line",
  },
  many = {
    type = "integer", default = 100, min = 1, max = 10000,
    doc = "maximum number of records per request, if the body is a JSON array or JSON lines",
  },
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
}

local KINDS <const> = { record = "application/json", list = "application/json", lines = "application/x-ndjson" }

local function open(options, context)
  local asking <const>, message, code = requests.new(options, context)
  if not asking then return nil, message, code end
  return { options = options, requests = asking, name = ("%s/%s"):format(context.name, context.edge or context.step) }
end

-- By where a record came from: a batch may begin elsewhere when it comes again.
local function key_of(handle, batch, at, row)
  local origin <const> = batch:origin(row)
  local place <const> = origin.offset and ("%d"):format(origin.offset)
    or ("%s %d"):format(at.from and at.from.offset or at.to.offset, row)
  return core.hash(table.concat({ handle.name, at.part, at.to.turn or 0, place, origin.line }, "\n"))
end

local function body_of(as, lines, first, last)
  if as == "record" then return lines[first] end
  if as == "lines" then return table.concat(lines, "\n", first, last) .. "\n" end
  return ("[%s]"):format(table.concat(lines, ",", first, last))
end

-- Sends these records; of many that are refused each half by itself, until those are found that are meant.
local function send(handle, given, first, last)
  local as <const> = handle.options.as
  local key = key_of(handle, given.batch, given.at, given.rows[first])
  if first < last then key = ("%s-%d"):format(key, last - first + 1) end
  local done, message, code = handle.requests:send(body_of(as, given.lines, first, last), KINDS[as], key)
  if done == nil then return nil, message, code end
  if done then return true end
  if first == last then
    given.failures[#given.failures + 1] = { row = given.rows[first], reason = message }
    return true
  end
  local middle <const> = (first + last) // 2
  done, message, code = send(handle, given, first, middle)
  if not done then return nil, message, code end
  return send(handle, given, middle + 1, last)
end

local function write(handle, batch, at)
  local given <const> = { batch = batch, at = at, lines = {}, rows = {}, failures = {} }
  local found <const>, last <const> = batch:sample(1, batch:count())
  for row = 1, last do
    if found[row] then given.lines[#given.lines + 1], given.rows[#given.rows + 1] = found[row], row end
  end
  local many <const> = handle.options.as == "record" and 1 or handle.options.many
  -- What was sent already when something goes wrong is not sent again, as long as the workflow runs.
  local sent = handle.sent
  if not sent or sent.at ~= at then sent = { at = at, count = 0, failures = {} } end
  handle.sent, given.failures = sent, sent.failures
  while sent.count < #given.lines do
    local upto <const> = math.min(#given.lines, sent.count + many)
    local done, message, code = send(handle, given, sent.count + 1, upto)
    if not done then return nil, message, code end
    sent.count = upto
    if at.progress then at.progress() end
  end
  handle.sent = nil
  return true, given.failures
end

local function would(options, context)
  local asking <const>, message = requests.new(options, context)
  if not asking then return nil, message end
  local is_usable <const>, reason = asking:probe()
  return is_usable and {}, reason
end

return {
  name = "http-send", title = "HTTP requests (outgoing)", kind = "destination",
  doc = "Sends records to an HTTP endpoint, one per request or in batches.",
  options = OPTIONS,
  open = open,
  write = write,
  would = would,
  unchecked = "whether the endpoint accepts the records, because it sends none",
  close = function(handle) handle.requests:close() end,
}
