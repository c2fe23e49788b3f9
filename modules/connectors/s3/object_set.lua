-- The objects that share one {part} number. If the key template has record fields, there is one object per distinct
-- key. They are uploaded in order with the same random marker, so if the last one exists, all do.

local M <const> = {}

local BUFFER_BYTES_MAX <const> = 1 << 18 -- Bytes to buffer for an object before its compressor and upload are created.

---@class connectors.s3.member
---@field template string The key with its fields filled in, but not the other placeholders.
---@field encoder connectors.s3.encoder
---@field texts string[] The encoded records that have not been passed to the upload yet.
---@field buffered_bytes integer
---@field upload connectors.s3.upload?

---@class connectors.s3.object_set
---@field size integer The total size of all objects so far, in bytes.
---@field mark string The random marker in the metadata of all its objects.
---@field members connectors.s3.member[]
---@field by_template table<string, connectors.s3.member>
---@field private finished_count integer
---@field private new_object fun(template: string): connectors.s3.upload
local ObjectSet <const> = {}
ObjectSet.__index = ObjectSet

---@param new_object fun(template: string): connectors.s3.upload
---@return connectors.s3.object_set
function M.new(new_object)
  return setmetatable({
    new_object = new_object, size = 0, mark = ("%016x"):format(math.random(0)),
    members = {}, by_template = {}, finished_count = 0,
  }, ObjectSet)
end

---@param member connectors.s3.member
---@return connectors.s3.upload
function ObjectSet:move_buffer_to_upload(member)
  local upload <const> = member.upload or self.new_object(member.template)
  member.upload, upload.mark = upload, self.mark
  if member.buffered_bytes == 0 then return upload end
  local size_before <const> = upload.size
  upload:add(table.concat(member.texts))
  self.size = self.size + upload.size - size_before - member.buffered_bytes
  member.texts, member.buffered_bytes = {}, 0
  return upload
end

---@private
function ObjectSet:append(member, text)
  member.texts[#member.texts + 1] = text
  member.buffered_bytes, self.size = member.buffered_bytes + #text, self.size + #text
  if member.buffered_bytes >= BUFFER_BYTES_MAX then self:move_buffer_to_upload(member) end
end

--- Adds the records of a batch to one object. An error is permanent.
---@param template string
---@param batch myco.record.batch
---@param types table?
---@param new_encoder fun(): connectors.s3.encoder
---@return true?
---@return string? message
---@return string? code
function ObjectSet:add(template, batch, types, new_encoder)
  local member <const> = self.by_template[template]
    or { template = template, encoder = new_encoder(), texts = {}, buffered_bytes = 0 }
  local is_first <const> = not self.by_template[template]
  local text <const>, message, code = member.encoder:encode(batch, types, is_first)
  if not text then return nil, message, code end
  if is_first then self.members[#self.members + 1], self.by_template[template] = member, member end
  self:append(member, text)
  return true
end

--- Adds the last bytes to each object.
function ObjectSet:end_records()
  for _, member in ipairs(self.members) do
    if member.encoder.finish then self:append(member, member.encoder:finish()) end
  end
end

--- Sends the multipart upload parts that are full.
---@return true?
---@return string? message
---@return string? code
function ObjectSet:flush_buffered()
  for _, member in ipairs(self.members) do
    if member.upload then
      local ok <const>, message, code = member.upload:flush_buffered()
      if not ok then return nil, message, code end
    end
  end
  return true
end

--- Completes all objects. After an error, it can be called again.
---@param after_each fun()
---@return true?
---@return string? message
---@return string? code
function ObjectSet:finish(after_each)
  while self.finished_count < #self.members do
    local member_object <const> = self.members[self.finished_count + 1]
    local ok <const>, message, code = self:move_buffer_to_upload(member_object):finish()
    if not ok then return nil, message, code end
    self.finished_count, member_object.upload = self.finished_count + 1, nil
    after_each()
  end
  return true
end

function ObjectSet:close()
  for _, member in ipairs(self.members) do
    if member.upload then member.upload:close() end
  end
end

return M
