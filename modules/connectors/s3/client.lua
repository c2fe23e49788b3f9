-- An S3 client for tasks. It sends requests (Amazon S3 API Reference: ListObjectsV2, GetObject, PutObject, multipart
-- uploads), and turns the errors ("Error responses" there) into messages that help an operator to fix them. The client
-- in C handles signing, retries with backoff, clock skew and redirects to other regions.

local native <const> = require "mycorrizal.modules.native"
local poll <const> = require "mycorrizal.io.poll"
local read_time <const> = require("mycorrizal.text").read_time
local task <const> = require "mycorrizal.task"

local M <const> = {}

local LISTING_MAX_BYTES <const> = 16 << 20 -- the maximum size of the XML of one page
local OPEN_EVENT_ID <const>, LOG_EVENT_ID <const> = 0, -1

---@class connectors.s3.client
---@field bucket string
---@field private library table
---@field private request_thread any
---@field private poll myco.io.poll
---@field private callbacks table<integer, fun(response: table)>
---@field private last_id integer the ID of the last request
---@field private log fun(level: string, message: string)
local Client <const> = {}
Client.__index = Client

-- The message and code for each S3 error. %s is the operation, %r the permission, %b the bucket, and %k the key.
local S3_ERRORS <const> = {
  AccessDenied = { "these credentials are not allowed to %s: their policy must allow %r", "EDENIED" },
  AllAccessDisabled = { "these credentials are not allowed to %s: their policy must allow %r", "EDENIED" },
  NoSuchBucket = { "the bucket %b does not exist: create it, or use another bucket", "ENOTFOUND" },
  NoSuchKey = { "%k was deleted", "ECONFLICT" },
  NotFound = { "cannot %s: the response is 404 without an S3 error code, so check the endpoint", "EUNAVAILABLE" },
  PreconditionFailed = { "%k was overwritten", "ECONFLICT" },
  InvalidAccessKeyId = { "the object store does not recognise the access key", "EDENIED" },
  SignatureDoesNotMatch = { "the secret key does not match the access key", "EDENIED" },
  ExpiredToken = { "the credentials have expired, and no new ones are available", "EDENIED" },
  TokenRefreshRequired = { "the credentials have expired, and no new ones are available", "EDENIED" },
  InvalidToken = { "the session token is not valid", "EDENIED" },
  RequestTimeTooSkewed = { "this machine's clock is off by more than 15 minutes", "EUNAVAILABLE" },
  PermanentRedirect = { "the bucket %b is in another region: set the `region` option", "EDENIED" },
  AuthorizationHeaderMalformed = { "the bucket %b is in another region: set the `region` option", "EDENIED" },
  InvalidObjectState = { "%k is archived: restore it, and copy it to a new key", "ECORRUPT" },
  SlowDown = { "the object store is limiting the request rate (SlowDown)", "EUNAVAILABLE" },
  ServiceUnavailable = { "the object store is busy (ServiceUnavailable)", "EUNAVAILABLE" },
  QuotaExceeded = { "the bucket %b is full", "ENOSPC" },
  XMinioAdminBucketQuotaExceeded = { "the bucket %b is full", "ENOSPC" },
  XMinioStorageFull = { "the object store's disks are full", "ENOSPC" },
  NoSuchUpload = { "the multipart upload of %k no longer exists", "EUNAVAILABLE" },
}
local OPERATION_BY_METHOD <const> = {
  GET = { "read %s", "s3:GetObject" }, HEAD = { "read %s", "s3:GetObject" },
  PUT = { "write %s", "s3:PutObject" }, POST = { "write %s", "s3:PutObject" },
  DELETE = { "abort the upload of %s", "s3:AbortMultipartUpload" },
}

local function explain_error(self, request, response)
  local known_error = S3_ERRORS[response.code]
  if not known_error then
    local is_bad_request = response.error == "EINVAL" and response.code -- Use EIO, as EINVAL stops the workflow.
    return response.message, is_bad_request and "EIO" or response.error, response.code
  end
  local key = request.key or self.bucket
  local operation, permission = table.unpack(OPERATION_BY_METHOD[request.method])
  if not request.key then operation, permission = "list %s", request.permission or "s3:ListBucket" end
  local placeholders <const> = { s = operation:format(key), r = permission, b = self.bucket, k = key }
  return (known_error[1]:gsub("%%(%a)", placeholders)), known_error[2], response.code
end

local function dispatch_responses(self)
  for response in function() return self.request_thread and self.request_thread:take() end do
    local callback = self.callbacks[response.id]
    if response.id == LOG_EVENT_ID then self.log("warn", response.message) end
    self.callbacks[response.id] = nil
    if callback then callback(response) end
  end
end

---@param address { url: string, bucket: string }
---@param options { access_key: string?, secret_key: string? }
---@param log fun(level: string, message: string)
---@return connectors.s3.client?
---@return string? message
---@return string? code
function M.open(address, options, log)
  local native_lib, message, code = native.load "bucket"
  if not native_lib then return nil, message, code end
  local request_thread = native_lib.open(address.url, options.access_key, options.secret_key)
  local self = setmetatable({
    bucket = address.bucket, library = native_lib, request_thread = request_thread,
    poll = poll.open(request_thread:event()), callbacks = {}, last_id = 0, log = log,
  }, Client)
  local is_open
  local _ <close> = setmetatable({}, { __close = function() -- This also runs if the task is cancelled.
    if not is_open then self:close() end
  end })
  local response = task.await(function(callback)
    self.callbacks[OPEN_EVENT_ID] = callback
    self.poll:on_readable(function() dispatch_responses(self) end)
    return true
  end)
  is_open = response.error == nil
  if not is_open then return nil, response.message, response.error end
  return self
end

---@class connectors.s3.request
---@field method "GET"|"HEAD"|"PUT"|"POST"|"DELETE"
---@field key string? nil addresses the bucket itself
---@field query string[]? alternating names and values, sorted by name
---@field headers string[]? alternating names and values, sorted by name
---@field body string|connectors.s3.body|nil
---@field size integer? the maximum size of the response; 64 KiB are always accepted, for error documents
---@field permission string? the permission that a request to the bucket needs, if it is not a listing

---@class connectors.s3.response
---@field status integer
---@field range string? the header Content-Range
---@field body string
---@field etag string
---@field has_store_header boolean it has an ETag or a request ID, unlike the page of a proxy
---@field checksum string the checksum of the data that was sent
---@field mark string? the random ID in the object's metadata that identifies the upload which created it

---@class connectors.s3.body A request body that is held in memory only once. Close it when no retry needs it.
---@field add fun(self: connectors.s3.body, text: string, from: integer): integer Appends as much as fits, and
--- returns the index of the first byte that did not fit.
---@field size fun(self: connectors.s3.body): integer
---@field close fun(self: connectors.s3.body)

---@param size integer its capacity in bytes
---@return connectors.s3.body
function Client:new_body(size) return self.library.body(size) end

--- Starts a request. `callback` later receives the response or an error, unless the client is closed first.
---@param request connectors.s3.request
---@param callback fun(response: connectors.s3.response?, message: string?, code: string?, store_code: string?)
function Client:start_request(request, callback)
  self.last_id = self.last_id + 1
  self.callbacks[self.last_id] = function(response)
    if response.error then return callback(nil, explain_error(self, request, response)) end
    callback(response)
  end
  self.request_thread:submit(
    self.last_id, request.method, request.key, request.query, request.headers, request.body, request.size)
end

--- Sends a request, and waits for its response.
---@param request connectors.s3.request
---@return connectors.s3.response?
---@return string? message
---@return string? code
---@return string? store_code The error code of the object store, such as NoSuchUpload.
function Client:request(request)
  return task.await(function(callback)
    self:start_request(request, callback)
    return true
  end)
end

--- Returns the named elements of an XML response, as a list of alternating names and texts.
---@param response { body: string }
---@param ... string names
---@return string[]? elements nil if the document is incomplete
function Client:parse_xml_elements(response, ...) return self.library.elements(response.body, ...) end

---@class connectors.s3.object
---@field key string
---@field etag string
---@field size integer
---@field modified integer in milliseconds since 1970, by the store's clock
---@field class string? the storage class
---@field index integer? the object's index in the read queue
---@field order number? its primary sort key there; infinite if a destination is ahead, but lacks the object
---@field turn integer? the object's sequence number, if it was read before a restart and a destination already has it

local LISTING_FIELD_SETTERS <const> = {
  LastModified = function(object, text) object.modified = read_time(text:match "^[%d-]+T[%d:.]+" or "") or 0 end,
  ETag = function(object, text) object.etag = text end,
  Size = function(object, text) object.size = math.tointeger(tonumber(text)) or 0 end,
  StorageClass = function(object, text) object.class = text end,
}

-- XML cannot carry every character of a key, so listings are URL-encoded. Amazon S3 encodes a space as a plus sign.
local function decode_key(key)
  return (key:gsub("%+", " "):gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

--- Returns one page of the objects whose keys start with `prefix`.
---@param prefix string
---@param token string? the continuation token of the previous page
---@return connectors.s3.object[]?
---@return string? token_or_message nil after the last page
---@return string? code
function Client:list_objects(prefix, token)
  local query = { "encoding-type", "url", "list-type", "2", "prefix", prefix }
  if token then query = { "continuation-token", token, table.unpack(query) } end
  local response, message, code = self:request { method = "GET", query = query, size = LISTING_MAX_BYTES }
  if not response then return nil, message, code end
  local xml_elements <const> = self:parse_xml_elements(
    response, "Key", "LastModified", "ETag", "Size", "StorageClass", "IsTruncated", "NextContinuationToken",
    "EncodingType", "ListBucketResult")
  if not xml_elements then return nil, "cannot parse the object store's response", "EPROTO" end
  local objects, page_fields = {}, {}
  for i = 1, #xml_elements, 2 do
    local name, text = xml_elements[i], xml_elements[i + 1]
    if name == "Key" then
      objects[#objects + 1] = { key = text, size = 0, modified = 0 }
    elseif LISTING_FIELD_SETTERS[name] and objects[1] then
      LISTING_FIELD_SETTERS[name](objects[#objects], text)
    else
      page_fields[name] = text
    end
  end
  local is_truncated <const> = page_fields.IsTruncated == "true"
  if not page_fields.ListBucketResult and not page_fields.IsTruncated then
    return nil, "the object store's response is not a listing: check the endpoint", "EUNAVAILABLE"
  elseif is_truncated and (page_fields.NextContinuationToken or "") == "" then
    return nil, "the listing is truncated, but has no token: the object store must support ListObjectsV2", "EPROTO"
  end
  if page_fields.EncodingType == "url" then -- Some stores ignore the request for encoded keys.
    for _, object in ipairs(objects) do object.key = decode_key(object.key) end
  end
  return objects, is_truncated and page_fields.NextContinuationToken or nil
end

function Client:close()
  if not self.request_thread then return end
  self.poll:close()
  self.request_thread:close()
  self.request_thread = nil
end

Client.__close = Client.close

return M
