-- Uploads one object. Full parts are sent as they fill, so a large object is never held in memory as a whole. The
-- object is not visible before finish().
--
--     add → compress → │ 5 MiB │ 5 MiB │ rest      A small object is one PUT. A large object is a multipart upload,
--                       sent ↗  sent ↗             with at most two parts in flight.
--
-- If an object must be uploaded again, the same records produce the same parts, and therefore the same ETag.

local core <const> = require "mycorrizal.core"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local PART_BYTES <const> = 5 << 20 -- the minimum size that S3 accepts for every part except the last
local PARTS_IN_FLIGHT_MAX <const> = 2
local UPLOAD_MARKER_HEADER <const> = "x-amz-meta-myco-upload"

--- The size at which an object must be completed. S3 accepts 10,000 parts (48.8 GiB); the rest is for the last batch.
M.OBJECT_BYTES_MAX = 40 << 30

---@class connectors.s3.upload
---@field key string
---@field size integer the number of bytes so far
---@field private client connectors.s3.client
---@field private compressor any?
---@field private current_part connectors.s3.body? the part that is being filled
---@field private full_parts connectors.s3.body[] the full parts that have not been sent yet
---@field private upload_id string? the ID of the multipart upload, once it has started
---@field mark string a random marker in the object's metadata, which shows later whether this upload succeeded
---@field private parts { body: connectors.s3.body, response: table?, message: string?, code: string? }[]
---@field private confirmed_count integer the number of leading parts that the store has confirmed
---@field private is_ended boolean? no more bytes can be added
local ObjectUpload <const> = {}
ObjectUpload.__index = ObjectUpload

---@param client connectors.s3.client
---@param key string
---@param compression "gzip"|"zstd"|nil
---@return connectors.s3.upload
function M.new(client, key, compression)
  return setmetatable({
    client = client, key = key, compressor = compression and assert(core.pack_open(compression)), full_parts = {},
    size = 0, parts = {}, confirmed_count = 0, mark = ("%016x"):format(math.random(0)),
  }, ObjectUpload)
end

local function send_part(self, part_number)
  local part = self.parts[part_number]
  part.response, part.message = nil, nil
  self.client:start_request({
    method = "PUT", key = self.key, query = { "partNumber", tostring(part_number), "uploadId", self.upload_id },
    body = part.body,
  }, function(response, message, code)
    part.response, part.message, part.code = response, message, code
    if response then part.body:close() end
    if part.wake then part.wake() end
  end)
end

-- Waits until at most `in_flight_max` parts are in flight. A part that has failed is sent again by the next call.
local function wait_for_parts(self, in_flight_max)
  while #self.parts - self.confirmed_count > in_flight_max do
    local part = self.parts[self.confirmed_count + 1]
    if part.message then send_part(self, self.confirmed_count + 1) end
    if not part.response then wait_for_wake(part) end
    if part.message then return nil, part.message, part.code end
    self.confirmed_count = self.confirmed_count + 1
  end
  return true
end

local function element_text(self, response, name) return (self.client:parse_xml_elements(response, name) or {})[2] end

local function begin_upload(self)
  if self.upload_id then return true end
  local response, message, code = self.client:request {
    method = "POST", key = self.key, query = { "uploads", "" },
    headers = { "x-amz-checksum-algorithm", "SHA256", UPLOAD_MARKER_HEADER, self.mark },
  }
  if not response then return nil, message, code end
  self.upload_id = element_text(self, response, "UploadId")
  if not self.upload_id then return nil, self.key .. ": the object store did not start the upload", "EUNAVAILABLE" end
  return true
end

--- Sends the full parts, to free their memory before more bytes are added.
---@return true?
---@return string? message
---@return string? code
function ObjectUpload:flush_buffered()
  while self.full_parts[1] do
    local ok, message, code = begin_upload(self)
    if ok then ok, message, code = wait_for_parts(self, PARTS_IN_FLIGHT_MAX - 1) end
    if not ok then return nil, message, code end
    self.parts[#self.parts + 1] = { body = table.remove(self.full_parts, 1) }
    send_part(self, #self.parts)
  end
  return true
end

---@param bytes string
---@param is_end boolean?
function ObjectUpload:add(bytes, is_end)
  if self.compressor then bytes = assert(core.pack_next(self.compressor, bytes, is_end or false)) end
  self.size = self.size + #bytes
  local byte_offset = 1
  while byte_offset <= #bytes do
    self.current_part = self.current_part or self.client:new_body(PART_BYTES)
    byte_offset = self.current_part:add(bytes, byte_offset)
    if self.current_part:size() == PART_BYTES then
      self.full_parts[#self.full_parts + 1], self.current_part = self.current_part, nil
    end
  end
end

local function escape_xml(text)
  return (text:gsub('[&<>"]', { ["&"] = "&amp;", ["<"] = "&lt;", [">"] = "&gt;", ['"'] = "&quot;" }))
end

--- Returns whether the object exists and came from the upload with the ID `mark`. A denied read counts as false.
---@param client connectors.s3.client
---@param key string
---@param mark string
---@return boolean?
---@return string? message
---@return string? code
function M.object_exists(client, key, mark)
  local response, message, code = client:request { method = "HEAD", key = key }
  if response then return response.mark == mark end
  if code == "ECONFLICT" or code == "EDENIED" then return false end
  return nil, message, code
end

local function complete_upload(self)
  local xml_parts = {}
  for number, part in ipairs(self.parts) do
    xml_parts[number] = ("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag><ChecksumSHA256>%s</ChecksumSHA256></Part>")
      :format(number, escape_xml(part.response.etag or ""), part.response.checksum)
  end
  local response, message, code, store_code = self.client:request {
    method = "POST", key = self.key, query = { "uploadId", self.upload_id },
    body = ("<CompleteMultipartUpload>%s</CompleteMultipartUpload>"):format(table.concat(xml_parts)),
  }
  if response and element_text(self, response, "ETag") then return true end
  -- An earlier attempt may have succeeded although its response was lost. If so, the object exists.
  if M.object_exists(self.client, self.key, self.mark) then return true end
  if store_code ~= "NoSuchUpload" then
    return nil, message or self.key .. ": the object store did not confirm that the upload is complete",
      code or "EUNAVAILABLE"
  end
  return nil, message .. ", so its records must be read from the source again: restart the workflow", "EINVAL"
end

--- Sends the remaining bytes, and completes the object. After an error, it can be called again.
---@return true?
---@return string? message
---@return string? code
function ObjectUpload:finish()
  if self.compressor and not self.is_ended then
    self:add("", true)
    core.pack_close(self.compressor)
  end
  self.is_ended = true
  local ok, message, code = self:flush_buffered()
  if not ok then return nil, message, code end
  if not self.upload_id then
    local response
    response, message, code = self.client:request {
      method = "PUT", key = self.key, headers = { UPLOAD_MARKER_HEADER, self.mark }, body = self.current_part,
    }
    if not response then return nil, message, code end
    if self.current_part then self.current_part:close() end
    return true
  end
  self.full_parts, self.current_part = { self.current_part }, nil
  ok, message, code = self:flush_buffered()
  if ok then ok, message, code = wait_for_parts(self, 0) end
  if not ok then return nil, message, code end
  return complete_upload(self)
end

--- Does nothing: an upload holds only memory, which the garbage collector releases.
function ObjectUpload.close() end

--- Aborts a destination's unfinished multipart uploads, because their parts incur storage charges.
---@param client connectors.s3.client
---@param prefix string the prefix of their keys
---@param series_id string a string that their keys contain
---@return true?
---@return string? message
function M.abort_unfinished(client, prefix, series_id)
  local response, message = client:request {
    method = "GET", query = { "prefix", prefix, "uploads", "" }, permission = "s3:ListBucketMultipartUploads",
  }
  local xml_elements = response and client:parse_xml_elements(response, "Key", "UploadId")
  if not xml_elements then return nil, message end
  local key
  for i = 1, #xml_elements, 2 do
    if xml_elements[i] == "Key" then
      key = xml_elements[i + 1]
    elseif key and key:find(series_id, 1, true) then
      local ok, err = client:request { method = "DELETE", key = key, query = { "uploadId", xml_elements[i + 1] } }
      if not ok then return nil, err end
    end
  end
  return true
end

return M
