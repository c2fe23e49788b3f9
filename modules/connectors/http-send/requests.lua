-- Requests to one address, over a connection that is kept, and what their answers mean:
--
--     2xx                        it is there
--     408 425 429 5xx            not now: the same comes again, and not before the time that Retry-After says
--     400 409 413 415 422 …      the records are refused
--     3xx 401 403 404 405 …      the address or who asks is wrong: that is for somebody to mend
--
-- By RFC 9110 (15, 10.2.3) and the draft of the header Idempotency-Key.

local beside <const> = require "mycorrizal.connector.relative_path"
local http <const> = require "mycorrizal.io.http"
local loop <const> = require "mycorrizal.io.loop"
local redact <const> = require "mycorrizal.redact"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local WORDS_MAX <const> = 200 -- of an answer, in a reason

local PASSING <const> = { [408] = true, [425] = true, [429] = true }
local FOR_PEOPLE <const> = { [401] = true, [403] = true, [404] = true, [405] = true, [407] = true, [410] = true }

---@class connectors.http_send.requests
---@field private options table
---@field private ca string?
---@field private target string
---@field private shown string the URL without its secrets
---@field private secrets string[]
---@field private fields table<string, string>
---@field private session myco.http.session?
---@field private until_ms number not before
---@field private refusal string? why
local Requests <const> = {}
Requests.__index = Requests

---@param options table of the connector
---@param context table
---@return connectors.http_send.requests?
---@return string? message
---@return string? code
function M.new(options, context)
  local address <const>, message, code = http.parse_url(options.url)
  if not address then return nil, message, code end
  local fields = {}
  for name, value in pairs(options.headers) do fields[name] = tostring(value) end
  if options.token then fields.Authorization = "Bearer " .. options.token end
  local self = setmetatable({
    options = options, ca = beside(options.ca, context), target = address.target, fields = fields, until_ms = 0,
    shown = redact.text(options.url), secrets = http.secrets_of(options.url, fields),
  }, Requests)
  return self
end

-- What a server says in an answer, as a part of a sentence.
local function words_of(self, response)
  local words <const> = text.printable((redact.text(response.body, self.secrets):gsub("%s+", " "):sub(1, WORDS_MAX)))
  return words ~= "" and ("%d: %s"):format(response.status, words) or tostring(response.status)
end

local function ask(self, body, fields)
  if not self.session then
    local session, message, code = http.dial(self.options.url, self.ca)
    if not session then return nil, message, code end
    self.session = session
  end
  return self.session:request(self.options.method, self.target, body, fields)
end

--- Sends a body. true: it is there; false and a reason: what is in it is refused; nil, message, code: not now.
---@param body string
---@param kind string
---@param key string by which the server knows it again
---@return boolean?
---@return string? message
---@return string? code
function Requests:send(body, kind, key)
  if loop.now_ms() < self.until_ms then return nil, self.refusal, "EBUSY" end -- it is tried again, until it may be sent
  local fields <const> = {}
  for name, value in pairs(self.fields) do fields[name] = value end
  fields["Content-Type"], fields["Idempotency-Key"] = fields["Content-Type"] or kind, key
  local response <const>, message, code = task.deadline(self.options.timeout, ask, self, body, fields)
  if not response then
    self:close()
    return nil, ("%s: %s"):format(self.shown, message), code
  end
  local status <const> = response.status
  if status >= 200 and status < 300 then return true end
  local words <const> = words_of(self, response)
  if PASSING[status] or status >= 500 then
    self.until_ms = loop.now_ms() + (http.retry_after(response) or 0) * 1000
    self.refusal = ("the endpoint %s answers %s"):format(self.shown, words)
    return nil, self.refusal, "EBUSY"
  elseif FOR_PEOPLE[status] or status < 400 then
    local to <const> = redact.text(response.fields.location, self.secrets)
    return nil, ("the endpoint %s answers %s%s")
      :format(self.shown, words, to and ", with a redirect to " .. to or ""),
      "EDENIED"
  end
  return false, words == tostring(status) and ("the endpoint rejects the record with HTTP status %d"):format(status)
    or words
end

--- Checks the endpoint with an OPTIONS request, which changes nothing. Only 401 and 407 are conclusive, because servers
--- that accept the records respond to this method with many other errors.
---@return true?
---@return string? message
function Requests:probe()
  local session <close>, message = http.dial(self.options.url, self.ca)
  local response
  if session then response, message = session:request("OPTIONS", self.target, nil, self.fields) end
  if not response then return nil, ("%s: %s"):format(self.shown, message) end
  if response.status ~= 401 and response.status ~= 407 then return true end
  return nil, ("the endpoint %s rejects the credentials with status %s"):format(self.shown, words_of(self, response))
end

function Requests:close()
  if self.session then self.session:close() end
  self.session = nil
end

return M
