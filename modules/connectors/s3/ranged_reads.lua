-- Prefetches objects in chunks, so that a large object is never held in memory as a whole, and so that small objects do
-- not each cost a round trip.
--
--     … │ a: 0–1 MiB │ a: 1–2 MiB │ b: all │ c: all │        At most 8 chunks and 4 MiB are in flight or buffered.
--          ↑ being read
--
-- Each request asks for the listed version (If-Match), so the versions of an overwritten object are never mixed.
--
-- A store may serve something other than what it lists. Each difference is handled when it appears:
--
--     another length or no range    Switch Accept-Encoding, with which Google serves a gzip object as it is stored.
--                                   If that does not help, use the served length, or download the object in one piece.
--     another ETag                  If the listing is unchanged, the served ETag identifies the version from then on.

local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local CHUNK_BYTES <const> = 1 << 20
local CHUNKS_MAX <const>, BYTES_MAX <const> = 8, 4 << 20

--- The maximum size of an object whose store ignores ranges, so that it must be held in memory.
M.UNRANGED_BYTES_MAX = 64 << 20

---@class connectors.s3.prefetcher
---@field private client connectors.s3.client
---@field private chunks table[]
---@field private accepts_gzip boolean?
---@field private current { object: table?, etag: string?, is_unconditional: boolean?, content: string? } What is known
--- about the object being read: its served ETag, whether If-Match fails for it, and its content if it has no ranges.
---@field private next_object fun(object: connectors.s3.object): connectors.s3.object? returns the next object
local Prefetcher <const> = {}
Prefetcher.__index = Prefetcher

---@param client connectors.s3.client
---@param next_object fun(object: connectors.s3.object): connectors.s3.object?
---@return connectors.s3.prefetcher
function M.new(client, next_object)
  return setmetatable({ client = client, next_object = next_object, chunks = {}, current = {} }, Prefetcher)
end

local function request_chunk(self, object, offset)
  local size <const>, headers <const> = math.min(CHUNK_BYTES, object.size - offset), {}
  local chunk <const> = { object = object, offset = offset, size = size, accepts_gzip = self.accepts_gzip }
  local function add_header(name, value) headers[#headers + 1], headers[#headers + 2] = name, value end
  if self.accepts_gzip then add_header("accept-encoding", "gzip") end
  if object ~= self.current.object or not self.current.is_unconditional then add_header("if-match", object.etag) end
  add_header("range", ("bytes=%d-%d"):format(offset, offset + size - 1))
  self.chunks[#self.chunks + 1] = chunk
  self.client:start_request({ method = "GET", key = object.key, size = size, headers = headers },
    function(response, message, code, store_code)
      chunk.message, chunk.code, chunk.store_code = message, code, store_code
      chunk.is_altered = code == "ETOOBIG" or store_code == "InvalidRange"
      if response then
        local is_range <const> = response.status == 206
        chunk.served_size = is_range and tonumber((response.range or ""):match "/(%d+)$")
        chunk.is_altered = #response.body ~= size or (chunk.served_size or object.size) ~= object.size
          or not is_range and size ~= object.size
          or is_range and (tonumber((response.range or ""):match "(%d+)%-") or offset) ~= offset
        chunk.bytes, chunk.etag = not chunk.is_altered and response.body, response.etag
      end
      chunk.is_done = true
      if chunk.wake then chunk.wake() end
    end)
end

local function prefetch_chunks(self)
  local prefetched_bytes = 0
  for _, chunk in ipairs(self.chunks) do prefetched_bytes = prefetched_bytes + chunk.size end
  while #self.chunks < CHUNKS_MAX and prefetched_bytes < BYTES_MAX do
    local last_chunk = self.chunks[#self.chunks]
    local object, offset = last_chunk.object, last_chunk.offset + last_chunk.size
    if offset >= object.size then object, offset = self.next_object(object), 0 end
    if not object then return end
    request_chunk(self, object, offset)
    prefetched_bytes = prefetched_bytes + self.chunks[#self.chunks].size
  end
end

-- Returns the chunk that contains an offset, and discards the chunks before it.
local function advance_to_chunk(self, object, offset)
  for i, chunk in ipairs(self.chunks) do
    if chunk.object == object and offset >= chunk.offset and offset < chunk.offset + chunk.size then
      self.chunks = table.move(self.chunks, i, #self.chunks, 1, {})
      return chunk
    end
  end
  self.chunks = {}
  request_chunk(self, object, offset)
  return self.chunks[1]
end

local function overwritten(object) return nil, object.key .. " was overwritten", "ECONFLICT" end

-- Returns true if the store still lists this version of the object.
local function confirm_listed(self, object)
  local token
  repeat
    local objects <const>, next_token <const>, code <const> = self.client:list_objects(object.key, token)
    if not objects then return nil, next_token, code end
    for _, listed in ipairs(objects) do
      if listed.key == object.key and listed.etag == object.etag then return true end
      if listed.key == object.key then return overwritten(object) end
    end
    token = next_token
  until not token
  return nil, object.key .. " was deleted", "ECONFLICT"
end

-- Returns true if a response with this ETag belongs to the version that is being read.
local function confirm_version(self, object, etag)
  local current <const> = self.current
  if current.etag and etag ~= current.etag then return overwritten(object) end
  if not current.etag and etag and etag ~= object.etag then
    local ok <const>, message, code = confirm_listed(self, object)
    if not ok then return nil, message, code end
  end
  current.etag = etag
  return true
end

local function download_whole(self, object)
  local response <const>, message, code =
    self.client:request { method = "GET", key = object.key, size = M.UNRANGED_BYTES_MAX }
  if not response and code ~= "ETOOBIG" then return nil, message, code end
  local ok <const>, reason, reason_code = confirm_listed(self, object)
  if not ok then return nil, reason, reason_code end
  if not response then
    return nil, ("the store does not serve %s in ranges, and it is larger than %d bytes: split the object, or remove "
      .. "its Content-Encoding"):format(object.key, M.UNRANGED_BYTES_MAX), "ECORRUPT"
  end
  local start <const> = response.body:sub(1, 64):lower()
  local is_page <const> = not response.etag and (start == "" or start:find "^%s*<html" or start:find "^%s*<!doctype")
  if is_page or not response.has_store_header and #response.body ~= object.size then
    return nil, object.key .. ": the response is not from the object store: check the endpoint", "EUNAVAILABLE"
  end
  if self.current.etag and #response.body ~= object.size then return overwritten(object) end
  self.current.content, object.size = response.body, #response.body
  return true
end

-- Changes how the object is requested, after a chunk has failed. Returns the error if no change can help.
local function adapt_to_store(self, chunk, altered_count)
  local object <const>, current <const> = chunk.object, self.current
  if chunk.store_code == "PreconditionFailed" and not current.etag and not current.is_unconditional then
    local ok <const>, message, code = confirm_listed(self, object)
    current.is_unconditional = ok
    return ok, message, code
  elseif chunk.store_code == "NotFound" then
    local is_listed <const>, message, code = confirm_listed(self, object)
    return nil, is_listed and chunk.message or message, is_listed and chunk.code or code
  elseif not chunk.is_altered then
    return nil, chunk.message, chunk.code
  elseif altered_count == 1 then
    self.accepts_gzip = not chunk.accepts_gzip
  elseif altered_count == 2 and chunk.served_size and not current.etag then
    object.size = chunk.served_size
  else
    return download_whole(self, object)
  end
  return true
end

--- Returns up to `size` bytes of an object, or "" at its end. Sets `object.size` to the length that is served.
---@param object connectors.s3.object
---@param size integer
---@param offset integer
---@return string?
---@return string? message
---@return string? code
function Prefetcher:read_bytes(object, size, offset)
  if self.current.object ~= object then self.current = { object = object } end
  local altered_count = 0
  while offset < object.size and not self.current.content do
    local chunk <const> = advance_to_chunk(self, object, offset)
    prefetch_chunks(self)
    if not chunk.is_done then wait_for_wake(chunk) end
    local ok, message, code
    if chunk.bytes then
      ok, message, code = confirm_version(self, object, chunk.etag)
      if ok then return chunk.bytes:sub(offset - chunk.offset + 1, offset - chunk.offset + size) end
    else
      self.chunks = {} -- The chunk is requested again.
      if chunk.is_altered then altered_count = altered_count + 1 end
      ok, message, code = adapt_to_store(self, chunk, altered_count)
    end
    if not ok then return nil, message, code end
  end
  return (self.current.content or ""):sub(offset + 1, offset + size)
end

return M
