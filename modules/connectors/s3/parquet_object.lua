-- An object in Parquet format, with the interface of upload.lua. The column types may depend on the last record,
-- so the records are spooled to a temporary file, and the object is converted and uploaded when it is finished.

local file <const> = require "mycorrizal.io.file"
local parquet <const> = require "mycorrizal.io.parquet"
local s3_upload <const> = require "connectors.s3.upload"

local M <const> = {}

local CHUNK_BYTES <const> = 1 << 20

---@class connectors.s3.parquet_object
---@field size integer The total size of the buffered records in bytes, including `pending`.
---@field mark string The random marker in the object's metadata.
---@field private upload connectors.s3.upload
---@field private log myco.io.parquet.log
---@field private pending string[] Encoded records that have not been written to the temporary file yet.
---@field private spooled_bytes integer The number of bytes in the temporary file of records.
---@field private spool integer? The descriptor of the temporary file of records.
---@field private parquet_file integer? The descriptor of the Parquet file.
---@field private is_converted boolean?
local ParquetObject <const> = {}
ParquetObject.__index = ParquetObject

---@param client connectors.s3.client
---@param key string
---@param log myco.io.parquet.log
---@return connectors.s3.parquet_object
function M.new(client, key, log)
  local upload <const> = s3_upload.new(client, key)
  return setmetatable({
    upload = upload, mark = upload.mark, size = 0, spooled_bytes = 0, pending = {},
    log = function(level, message) log(level, ("%s: %s"):format(key, message)) end,
  }, ParquetObject)
end

---@param bytes string Records as encoded by parquet_spool.lua.
function ParquetObject:add(bytes) self.pending[#self.pending + 1], self.size = bytes, self.size + #bytes end

--- Moves the added bytes from memory to the temporary file. After an error, it can be called again.
---@return true?
---@return string? message
---@return string? code
function ParquetObject:flush_buffered()
  local ok, message, code = true, nil, nil ---@type true?, string?, string?
  if not self.spool then
    self.spool, message, code = assert(parquet.load_native_module()).temporary_file(true)
    if not self.spool then return nil, message, code end
  end
  if not self.pending[1] then return true end
  local has_partial_write <const> = assert(file.stat_open(self.spool)).size > self.spooled_bytes
  if has_partial_write then ok, message, code = file.truncate(self.spool, self.spooled_bytes) end
  if ok then ok, message, code = file.append(self.spool, table.concat(self.pending)) end
  if not ok then return nil, ("cannot buffer Parquet records in TMPDIR (default: /tmp): %s"):format(message), code end
  self.pending, self.spooled_bytes = {}, self.size
  return true
end

---@private
function ParquetObject:convert_spool()
  local ok, message, code = self:flush_buffered()
  if not ok then return nil, message, code end
  if self.parquet_file then file.close(self.parquet_file) end
  self.parquet_file, message, code = assert(parquet.load_native_module()).temporary_file(false)
  if not self.parquet_file then return nil, message, code end
  ok, message, code = parquet.convert_spool(self.spool, self.parquet_file, self.log)
  self.is_converted = ok
  if ok then return true end
  return nil, ("cannot convert %s in TMPDIR (default: /tmp): %s"):format(self.upload.key, message), code
end

--- Converts and uploads the object. After an error, it can be called again.
---@return true?
---@return string? message
---@return string? code
function ParquetObject:finish()
  local upload <const> = self.upload
  local ok, message, code = true, nil, nil ---@type true?, string?, string?
  if not self.is_converted then ok, message, code = self:convert_spool() end
  upload.mark = self.mark
  while ok do
    local bytes <const>, reason, err_code = file.read(self.parquet_file, CHUNK_BYTES, upload.size)
    if not bytes then return nil, reason, err_code end
    if bytes == "" then break end
    upload:add(bytes)
    ok, message, code = upload:flush_buffered()
  end
  if ok then ok, message, code = upload:finish() end
  if ok then self:close() end
  return ok, message, code
end

--- Closes the temporary files that hold the spooled records and the converted Parquet data.
function ParquetObject:close()
  if self.spool then file.close(self.spool) end
  if self.parquet_file then file.close(self.parquet_file) end
  self.spool, self.parquet_file = nil, nil
end

return M
