-- Reads the fields around the records of a JSON page, which can show that a response with status 200 is an error.
-- Records can use the same field names, so an uncertain match only causes a warning.

local base64 <const> = require "mycorrizal.util.base64"
local http_client <const> = require "mycorrizal.io.http_client"
local json_object <const> = require "connectors.http-poll.json_object"
local more_pages <const> = require "connectors.http-poll.more_pages"

local M <const> = {}

local has_value <const>, json_value <const> = json_object.has_value, json_object.value
local normalize_name <const>, word_set <const> = json_object.normalize_name, json_object.word_set

-- The field names in these sets are in lower case and without punctuation.
local MESSAGE_FIELDS <const> = word_set "errorcode errordescription errormessage message msg detail fault exception"
local STATUS_FIELDS <const> = word_set "code status statuscode"
local ERROR_FIELDS <const> = word_set [[error errors errorcode errordescription errormessage message code detail ok
  status success]]

local NO_ERROR_VALUES <const> = word_set '"none" "ok" "success" "false" 200'
local FAILURE_STATUS_WORDS <const> = word_set '"error" "fail" "failed" "failure"'
local LIST_NOUNS <const> = word_set "data items pages records results"

---@class connectors.http_poll.envelope
---@field failure string? The name of the field that reports an error.
---@field has_only_error boolean The response has only fields that are typical of an error, such as `code`.
---@field means_no_records boolean? The object is empty, or has a message such as "No more records".
---@field signals connectors.http_poll.signals What the fields say about further pages.
---@field complaint string? If the list of records is omitted, the name of a field that reads like an error message.
---@field other_data string? If the list is omitted, the path of a field that seems to hold the records instead.

local function is_error_field(batch, name)
  local normalized_name <const> = normalize_name(name)
  if not ERROR_FIELDS[normalized_name] then return false end
  local value <const> = json_value(batch, name):lower()
  if normalized_name == "ok" or normalized_name == "success" then return value == "false" end
  if normalized_name == "status" then return FAILURE_STATUS_WORDS[value] end
  if normalized_name ~= "error" and normalized_name ~= "errors" or not has_value(value) or NO_ERROR_VALUES[value] then
    return false
  end
  if normalized_name == "errors" and tonumber(value) then return false end -- A numeric `errors` is a count.
  local code <const> = value:find "^{" and json_value(batch, name .. ".code")
  return code ~= "0" and code ~= "200"
end

-- Returns whether the response reports the end of the list, as some APIs do with an error such as "No more records".
local function reports_end_of_list(batch)
  for _, field in ipairs { "error", "message", "error.message" } do
    local message <const> = json_value(batch, field):lower():gsub("_", " ")
    local noun <const> = message:match '^"no more (%a+)%.?"$' or message:match '^"no (%a+) found%.?"$'
      or message:match '^"no (%a+)%.?"$'
    if LIST_NOUNS[noun] or message:find '^"no new %a+%.?"$' then return true end
  end
  return false
end

-- Returns the name of a field with a message or an HTTP error code, unless the response reports success.
local function find_complaint(batch)
  local complaint
  for _, name in ipairs(batch:names()) do
    local normalized_name <const>, value <const> = normalize_name(name), json_value(batch, name):lower()
    local is_status <const> = STATUS_FIELDS[normalized_name]
    local is_flag <const> = normalized_name == "ok" or normalized_name == "success"
    if is_flag and value == "true" or is_status and NO_ERROR_VALUES[value] then return nil end
    local is_message <const> = MESSAGE_FIELDS[normalized_name] and has_value(value) and not NO_ERROR_VALUES[value]
    if is_message or is_status and value:find '^"?[45]%d%d' or value:find '^".-%a %a+ %a' then
      complaint = complaint or name
    end
  end
  return complaint
end

-- Returns the path of a field that shows `path` to be wrong: one with a list of objects, or, until `path` has led to
-- records, one with any list or object.
local function find_other_data(self, batch, path, prefix)
  for _, name in ipairs(batch:names()) do
    local field <const>, value <const> = prefix .. name, json_value(batch, name)
    if path:sub(1, #field + 1) == field .. "." and value ~= "null" then
      local other <const> = not value:find "^{" and field or json_object.with(self.context.engine, value, nil,
        function(inner) return find_other_data(self, inner, path, field .. ".") end)
      if other then return other end
    elseif field ~= path and value:find "^[%[{]" and not more_pages.is_container(name)
        and not ERROR_FIELDS[normalize_name(name)] and (self.position.offset == 0 or value:find "%[%s*{") then
      return field
    end
  end
  return nil
end

--- Returns the error and pagination fields of a response, or nil if the response is not one JSON object.
---@param self connectors.http_poll
---@param response myco.io.http_client.response
---@param body connectors.http_poll.body
---@return connectors.http_poll.envelope?
function M.parse_envelope(self, response, body)
  if not body.is_object then return nil end
  local engine <const>, records_field <const> = self.context.engine, (self.options.records or ""):match "^[^.]*"
  return json_object.with(engine, response.body, body.encoding, function(batch)
    local envelope <const> = { has_only_error = true }
    for _, name in ipairs(batch:names()) do
      if name ~= records_field and is_error_field(batch, name) then envelope.failure = envelope.failure or name end
      if not ERROR_FIELDS[normalize_name(name)] then envelope.has_only_error = false end
    end
    envelope.means_no_records = not batch:names()[1] or reports_end_of_list(batch)
    if envelope.means_no_records then envelope.failure = nil end
    envelope.signals = more_pages.from_fields(engine, batch, body.path)
    if body.is_omitted and not envelope.means_no_records then envelope.complaint = find_complaint(batch) end
    if body.is_omitted then envelope.other_data = find_other_data(self, batch, body.path, "") end
    return envelope
  end)
end

-- Returns the start of the body for a message. With OAuth 2 it returns "", because the body could contain the token.
local function body_excerpt(options, response)
  if options.token_url then return "" end
  local secrets <const> = {}
  secrets[#secrets + 1] = options.token
  secrets[#secrets + 1] = options.password
  secrets[#secrets + 1] = options.user and base64.encode(options.user .. ":" .. (options.password or ""))
  local headers <const> = {}
  for name, value in pairs(options.headers) do headers[name] = tostring(value) end
  return (" (status %s)"):format(http_client.describe(response, { url = options.url, headers = headers }, secrets))
end

-- Returns why a JSON object looks like an API error rather than a record (or nil), and whether that is certain.
local function find_error_in_record(self, body, envelope)
  local by_field <const>, position <const> = self.options.by, self.position
  if by_field and select(2, next(body.batch:column(by_field))) then return nil, false end
  if position.had_array then
    return "is a JSON object, but earlier polls returned a JSON array",
      envelope.failure ~= nil or by_field ~= nil and not envelope.means_no_records
  end
  if not envelope.failure or not by_field and not envelope.has_only_error then return nil, false end
  return "reports an error in the field " .. envelope.failure, by_field ~= nil or position.next ~= nil
end

--- Checks whether a response's body reports an error, even though its HTTP status means success.
---@param self connectors.http_poll
---@param response myco.io.http_client.response
---@param body connectors.http_poll.body
---@param envelope connectors.http_poll.envelope
---@param next_url string? The URL of the next page.
---@return string? message
---@return boolean? is_certain If this is false, the message is a warning.
function M.find_error(self, response, body, envelope, next_url)
  if not body.is_object then return nil end
  local error_evidence, is_certain
  -- Unless the option `records` names the list, a list inside an error response may have been taken for the records.
  if not body.path or not self.options.records and (self.position.had_array or body.path == envelope.failure) then
    error_evidence, is_certain = find_error_in_record(self, body, envelope)
  elseif envelope.failure then
    error_evidence = "reports an error in the field " .. envelope.failure
    is_certain = body.batch:count() == 0 or not next_url and (self.position.next or self.options.next) ~= nil
  elseif envelope.complaint then
    error_evidence, is_certain = ("has no list %s, but a message in the field %s"):format(body.path,
      envelope.complaint), true
  end
  if not error_evidence then return nil end
  return ("the response %s%s%s"):format(error_evidence, body_excerpt(self.options, response),
    is_certain and "" or "; its records are delivered, but check that the request is correct"), is_certain
end

return M
