-- Raw key-value access over HTTP: the key is in the path, and the body is the value as arbitrary bytes.
--
--     GET    /values/SEPTUM/KEY    ETag: "7" is the version. With If-None-Match: "7" and ?wait=30s, the request waits
--                                  for a different version. "0" means that the key does not exist
--     PUT    /values/SEPTUM/KEY    If-Match: "7" requires that version; If-None-Match: * requires a missing key
--     DELETE /values/SEPTUM/KEY
--     GET    /values/SEPTUM?prefix=u:    lists keys in pages, and can wait in the same way
--
-- A value that Lua stored as anything other than a string is returned as JSON.

local error_response <const> = require "control.error_response"
local etag <const> = require "control.etag"
local json <const> = require "mycorrizal.json"
local json_response <const> = require "control.json_response"
local loop <const> = require "mycorrizal.io.loop"
local route_authorization <const> = require "control.route_authorization"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.util.value"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local DEFAULT_PAGE_SIZE <const>, PAGE_SIZE_MAX <const> = 100, 1000
local PAGE_BYTES_MAX <const> = 4 << 20 -- a page may exceed this by one value
local LONG_POLL_TIMEOUT_MAX <const> = "60s"
local LONG_POLLS_MAX <const> = 1000 -- concurrent long polls per node
local OCTET_STREAM <const> = "application/octet-stream"
local MISSING_KEY_ETAG <const> = '"0"'

---@class control.values
---@field private node myco.node
---@field private long_poll_count integer
local KeyValueHandlers <const> = {}
KeyValueHandlers.__index = KeyValueHandlers

local function version_etag(key_version) return ('"%d"'):format(key_version) end

local function value_response(bytes, key_version, expires_ms)
  local decoded_value <const> = value.decode(bytes)
  local is_text <const> = type(decoded_value) == "string"
  return {
    headers = {
      ["Content-Type"] = is_text and OCTET_STREAM or "application/json", ["X-Content-Type-Options"] = "nosniff",
      ["Cache-Control"] = "no-cache", ETag = version_etag(key_version),
      TTL = expires_ms and math.ceil(expires_ms / 1000) or nil,
    },
    body = is_text and decoded_value or json.encode_exact(decoded_value) .. "\n",
  }
end

local function parse_wait_ms(request)
  local wait_text <const> = request.query.wait
  if not wait_text then return 0 end
  local wait_ms, message, code = text.parse_duration(wait_text)
  if not wait_ms then return nil, "wait: " .. message, code end
  return math.min(wait_ms, text.duration_ms(LONG_POLL_TIMEOUT_MAX))
end

-- Repeats read() after each change under the prefix, until has_new_etag() accepts the result or the timeout expires.
-- It expires immediately if the client leaves.
local function wait_for_change(request, septum, prefix, timeout_ms, read, has_new_etag)
  local deadline_ms, has_changed, waiter = loop.now_ms() + timeout_ms, false, {}
  function request.left()
    deadline_ms = 0
    if waiter.wake then waiter.wake() end
  end
  local watch <close>, message, code = septum:watch(prefix, function()
    has_changed = true
    if waiter.wake then waiter.wake() end
  end)
  if not watch then return nil, message, code end
  local response, read_error, read_code = read() -- The data may have changed before the watch started.
  while response and not has_new_etag(response) and loop.now_ms() < deadline_ms do
    if not has_changed then wait_for_wake(waiter, deadline_ms - loop.now_ms()) end
    if has_changed then
      has_changed = false
      response, read_error, read_code = read()
    end
  end
  return response, read_error, read_code
end

-- Returns the response from read(), or 304 if the client has its ETag. With ?wait=TIME, it first waits for a change.
local function read_or_long_poll(self, request, septum, prefix, read)
  local timeout_ms, message, code = parse_wait_ms(request)
  if not timeout_ms then return nil, message, code end
  local client_etag <const> = (request.headers["if-none-match"] or ""):match '^W?/?("[^"]*")$'
  local function has_new_etag(response) return (response.headers.ETag or MISSING_KEY_ETAG) ~= client_etag end
  local response
  response, message, code = read()
  if response and client_etag and timeout_ms > 0 and not has_new_etag(response) then
    if self.long_poll_count >= LONG_POLLS_MAX then
      return nil, "this node has too many long polls in progress: use another node or retry later", "EFULL"
    end
    self.long_poll_count = self.long_poll_count + 1
    local _ <close> = setmetatable({}, { __close = function() self.long_poll_count = self.long_poll_count - 1 end })
    response, message, code = wait_for_change(request, septum, prefix, timeout_ms, read, has_new_etag)
  end
  if not response then return nil, message, code end
  if not client_etag or has_new_etag(response) then return response end
  return { status = 304, headers = { ETag = client_etag } }
end

-- Runs operation(septum, key) if the user has the permissions of the command `name`.
local function with_septum(self, user, request, name, operation)
  local params <const> = request.params
  local args <const> = { septum = params.septum, key = params.key, prefix = request.query.prefix }
  return route_authorization.run_authorized(self.node, user, name, args, function()
    local septum <const>, message, code = self.node.mycel:septum(params.septum)
    if not septum then return nil, message, code end
    return operation(septum, params.key)
  end, 412)
end

function KeyValueHandlers:get(user, request)
  return with_septum(self, user, request, "get", function(septum, key)
    return read_or_long_poll(self, request, septum, key, function()
      local bytes, key_version, expires_ms = septum:get_bytes(key)
      if bytes then return value_response(bytes, key_version, expires_ms) end
      if key_version then return nil, key_version, expires_ms end
      return error_response.new("ENOTFOUND", ("key not found in septum %s"):format(septum.name))
    end)
  end)
end

-- Calls write(version) under the condition in the request's headers. Version 0 means that the key must not exist.
local function write_with_precondition(request, septum, key, write)
  local precondition <const>, message = etag.parse_condition(request.headers)
  if message then return nil, message, "EINVAL" end
  return etag.conditional_write(precondition, function()
    local bytes, key_version, code = septum:get_bytes(key)
    if not bytes then return nil, key_version, code end
    return key_version
  end, write)
end

function KeyValueHandlers:put(user, request)
  return with_septum(self, user, request, "put", function(septum, key)
    local ttl <const> = request.query.ttl
    if ttl then
      local ttl_ms, ttl_error = text.parse_duration(ttl)
      if not ttl_ms then return nil, "ttl: " .. ttl_error, "EINVAL" end
    end
    local key_version, message, code = write_with_precondition(request, septum, key, function(wanted_version)
      return septum:put_bytes(key, value.encode_string(request.body), {
        ttl = ttl, if_absent = wanted_version == 0 or nil, if_version = wanted_version ~= 0 and wanted_version or nil,
      })
    end)
    if not key_version then return nil, message, code end
    return json_response({ version = key_version }, version_etag(key_version))
  end)
end

function KeyValueHandlers:del(user, request)
  return with_septum(self, user, request, "del", function(septum, key)
    local was_deleted, message, code = write_with_precondition(request, septum, key, function(wanted_version)
      if wanted_version == 0 then return nil, "the header If-None-Match: * cannot be used to delete a key", "EINVAL" end
      return septum:del(key, { if_version = wanted_version })
    end)
    if was_deleted == nil then return nil, message, code end
    if was_deleted then return json_response({ deleted = true }) end
    return error_response.new("ENOTFOUND", ("key not found in septum %s"):format(septum.name))
  end)
end

local function scan_page(septum, query, limit)
  local cursor, items, size = text.from_hex(query.after or ""), {}, 0
  if not cursor then return nil, "the parameter 'after' must be the `next` cursor of a previous page", "EINVAL" end
  for _, name in ipairs { "sorted", "reverse" } do
    if query[name] and query[name] ~= "true" and query[name] ~= "false" then
      return nil, ("the parameter '%s' must be true or false"):format(name), "EINVAL"
    end
  end
  local options <const> = {
    keys_only = query.keys == "true", start = query.start, stop = query.stop, sorted = query.sorted == "true",
    reverse = query.reverse == "true",
  }
  repeat
    options.limit = limit - #items
    local page, next_cursor, expires_ms, types = septum:page(query.prefix, cursor, options)
    if not page then return nil, next_cursor, expires_ms end
    for i = 1, #page, 3 do
      local key <const>, bytes <const>, key_version <const> = page[i], page[i + 1], page[i + 2]
      local item <const> = {
        key = key, version = key_version, expires_ms = expires_ms[key], type = types[key] or "string",
      }
      if not options.keys_only and not types[key] then item.value = value.decode(bytes) end
      items[#items + 1], size = item, size + #key + #bytes
    end
    cursor = next_cursor
  until cursor == "" or #items >= limit or size >= PAGE_BYTES_MAX
  return { items = items, next = cursor ~= "" and text.to_hex(cursor) or nil }
end

-- Returns a page's ETag. It covers only keys and versions, because the remaining TTLs change on every read.
local function page_etag(page)
  local etag_parts <const> = { page.next or "" }
  for _, item in ipairs(page.items) do etag_parts[#etag_parts + 1] = ("%d %s"):format(item.version, item.key) end
  return etag.for_body(table.concat(etag_parts, "\0"))
end

function KeyValueHandlers:list(user, request)
  return with_septum(self, user, request, "scan", function(septum)
    local limit <const> = math.tointeger(tonumber(request.query.limit or DEFAULT_PAGE_SIZE))
    if not limit or limit < 1 then return nil, "the parameter 'limit' must be a number of at least 1", "EINVAL" end
    return read_or_long_poll(self, request, septum, request.query.prefix or "", function()
      local page, message, code = scan_page(septum, request.query, math.min(limit, PAGE_SIZE_MAX))
      if not page then return nil, message, code end
      return json_response(page, page_etag(page))
    end)
  end)
end

---@param node myco.node
---@return control.values
function M.new(node) return (setmetatable({ node = node, long_poll_count = 0 }, KeyValueHandlers)) end

return M
