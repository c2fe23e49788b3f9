-- Finds the URL of the next page for http-poll. A response that cannot be understood is an error, not the last page.

local http_client <const> = require "mycorrizal.io.http_client"
local redact <const> = require "mycorrizal.util.redact"

local M <const> = {}

local FIRST_PAGE_BY_MODE <const> = { number = 1, offset = 0 }
local EMPTY_VALUES <const> = { ["false"] = true, ['""'] = true, ["[]"] = true }

local function has_parameter_name(parameter, name)
  local parameter_name <const> = parameter:match "^[^=]*"
  return parameter_name == name or parameter_name == http_client.escape(name)
end

local function integer_parameter(url, name)
  for parameter in url:match "^[^?]*%??(.*)$":gmatch "[^&]+" do
    if has_parameter_name(parameter, name) then return math.tointeger(tonumber(parameter:match "=(%d+)$" or "")) end
  end
end

---@param url string
---@param name string
---@param value string|integer
---@return string
function M.with_parameter(url, name, value)
  local path <const>, query <const> = url:match "^([^?]*)%??(.*)$"
  local parameters <const> = {}
  for parameter in query:gmatch "[^&]+" do
    if not has_parameter_name(parameter, name) then parameters[#parameters + 1] = parameter end
  end
  parameters[#parameters + 1] = ("%s=%s"):format(name, http_client.escape(tostring(value)))
  return ("%s?%s"):format(path, table.concat(parameters, "&"))
end

---@param options table
---@param value string? The highest value of the field `by`.
---@return string
function M.first_page_url(options, value)
  local url <const> = options.since and value and M.with_parameter(options.url, options.since, value) or options.url
  if not options.paging or integer_parameter(url, options.page) then return url end
  return M.with_parameter(url, options.page, FIRST_PAGE_BY_MODE[options.paging])
end

--- Returns the target of the link with the relation "next" in a Link header (RFC 8288).
---@param header string
---@return string?
function M.next_link(header)
  local pos, target = 1, nil
  while pos <= #header do
    local link <const>, after_link <const> = header:match("^[%s,]*<([^>]*)>()", pos)
    local name <const>, value_start <const> = header:match("^%s*;%s*([^%s=;,]*)%s*=?%s*()", pos)
    if link then
      target, pos = link, after_link
    elseif name then
      local value, stop = header:match('^([^";,]*)()', value_start)
      if header:sub(value_start, value_start) == '"' then
        repeat stop = header:find('["\\]', stop + (header:sub(stop, stop) == "\\" and 2 or 1)) or #header + 1
        until header:sub(stop, stop) ~= "\\"
        value, stop = header:sub(value_start + 1, stop - 1), stop + 1
      end
      if name:lower() == "rel" and (" %s "):format(value:lower()):find "[%s']next[%s']" then return target end
      pos = stop
    else
      pos = header:find("[,<]", pos + 1) or #header + 1
    end
  end
  return nil
end

-- Explains why the next-page `field` is missing, if one of its parents is not a JSON object. Otherwise returns nil.
local function check_next_field_path(batch, field)
  for end_pos in field:gmatch "()[.[]" do
    local parent_path <const> = field:sub(1, end_pos - 1)
    local parent_json <const> = end_pos > 1 and batch:column(parent_path, true)[1]
    if parent_json and not parent_json:find "^{" and not EMPTY_VALUES[parent_json:gsub("%s", "")] then
      return ("cannot read the field %s, because %s is %s. The option `next` can only select fields of objects: "
        .. "correct it, or use the option `paging`")
        :format(field, parent_path, parent_json:find "^%[" and "a list" or "not an object")
    end
  end
  return nil
end

-- Reads the field `next` with the record parser, which accepts all of JSON and keeps every digit of a number.
local function read_next_field(self, body, encoding)
  local field <const>, batch <const> = self.options.next, self.context.engine:batch()
  local _ <close> = setmetatable({}, { __close = function() batch:shrink() end })
  if body:find "^%s*%[%s*%]%s*$" then return nil end
  batch:encoding(encoding or "utf-8")
  local ok, message = batch:fill(body)
  if ok then ok, message = assert(self.context.engine:parser("json", {})):parse(batch, true) end
  local failure <const> = batch:failures()[1]
  if not ok or failure or batch:count() ~= 1 or body:find "^%s*%[" then
    return nil, ("cannot read the field %s, because the response is not one JSON object%s")
      :format(field, (failure or not ok) and ": " .. (failure and failure.reason or message) or "")
  end
  local as_json <const> = batch:column(field, true)[1]
  if not as_json then return nil, check_next_field_path(batch, field) end
  if as_json == "false" or as_json == '""' then return nil end
  if as_json == "true" or as_json:find "^[%[{]" then
    return nil, ("the field %s is not a URL or a cursor for the next page: set `next` to a response field that holds a "
      .. "string or a number"):format(field)
  end
  return batch:column(field)[1]
end

--- Resolves `link` against `url`. Returns nil if it leads to another server, which must not receive the credentials.
---@param self connectors.http_poll
---@param url string
---@param link string?
---@return string?
function M.same_origin_url(self, url, link)
  local client <const> = self.endpoint.client
  local resolved_url <const>, origin <const> = client:resolve(url, link)
  if not resolved_url or origin ~= select(2, client:resolve(self.options.url)) then return nil end
  return (resolved_url:gsub("^(%a+://)[^/?]*@", "%1"))
end

local function url_after_last_record(self, url, batch)
  local cursor_values <const>, last_row = batch:column(self.options.cursor), 0
  for row in pairs(cursor_values) do last_row = math.max(last_row, row) end
  local cursor <const> = cursor_values[last_row]
  if not cursor or cursor == "" then
    return nil, ("the last record of the page has no value in the field %s: set `cursor` to a field that every record "
      .. "has"):format(self.options.cursor)
  end
  return M.same_origin_url(self, M.with_parameter(url, self.options.page, cursor))
end

--- Returns the URL of the next page, nothing after the last page, or nil and a message.
---@param self connectors.http_poll
---@param url string The URL that was requested.
---@param response myco.io.http_client.response
---@param body connectors.http_poll.body
---@param has_more boolean? The value of a field such as has_more.
---@return string? url
---@return string? message
function M.next_url(self, url, response, body, has_more)
  local options <const>, count <const> = self.options, body.batch:count() + #body.batch:failures()
  if options.cursor then
    if count == 0 or has_more == false then return nil end
    return url_after_last_record(self, url, body.batch)
  end
  if options.paging then
    if count == 0 and not (has_more and options.paging == "number") then return nil end
    local page_or_offset <const> = integer_parameter(url, options.page) or FIRST_PAGE_BY_MODE[options.paging]
    local page_increment <const> = options.paging == "offset" and count or 1
    return M.same_origin_url(self, M.with_parameter(url, options.page, page_or_offset + page_increment))
  end
  local link, message
  if options.next then
    link, message = read_next_field(self, response.body, body.encoding)
    if link and options.page then return M.same_origin_url(self, M.with_parameter(url, options.page, link)) end
  else
    link = M.next_link(response.fields.link or "")
  end
  if not link then return nil, message end
  local next_page_url <const> = M.same_origin_url(self, response.url, link)
  if next_page_url then return next_page_url end
  return nil, "the link to the next page points to a different server and is not followed: " .. redact.text(link)
end

return M
