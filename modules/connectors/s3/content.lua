-- Reads the content of an object sequentially, and decompresses it if necessary. Offsets count decompressed bytes.
-- Compression is detected from the first bytes, because names are unreliable.

local decompress <const> = require "mycorrizal.io.decompress"
local file <const> = require "mycorrizal.io.file"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local parquet <const> = require "mycorrizal.io.parquet"

local M <const> = {}

local CHUNK_BYTES <const> = 1 << 16
local DOWNLOAD_CHUNK_BYTES <const> = 1 << 20

---@class connectors.s3.content
---@field offset integer The offset of the next byte that read() returns.
---@field private object connectors.s3.object
---@field private prefetcher connectors.s3.prefetcher
---@field private kind myco.io.decompressor.kind|false|nil false if it is not compressed; nil until that is detected.
---@field private settings table The source's options, which the workbook reader uses.
---@field private temp_file integer? The descriptor of the temporary copy of a workbook or a Parquet file.
---@field private log myco.io.parquet.log?
---@field private stream myco.io.decompressor?
---@field private is_end boolean? The whole object has been requested.
local Content <const> = {}
Content.__index = Content

---@param object connectors.s3.object
---@param prefetcher connectors.s3.prefetcher
---@param settings table
---@param log myco.io.parquet.log?
---@return connectors.s3.content
function M.new(object, prefetcher, settings, log)
  return setmetatable({ object = object, prefetcher = prefetcher, settings = settings, log = log, offset = 0 }, Content)
end

local function detect_compression(self)
  if self.kind ~= nil then return true end
  local bytes, message, code = self.prefetcher:read_bytes(self.object, format_detection.PACKING_BYTES, 0)
  if not bytes then return nil, message, code end
  local name <const> = bytes:find "^\0" and self.object.key or nil -- The name only matters if the data starts with NUL.
  self.kind = self.settings.format == "parquet" and bytes ~= "" and "parquet" or format_detection.packing(bytes, name)
    or false
  return true
end

-- Creates an unnamed temporary file, and stores its descriptor in self.temp_file.
local function create_temp_file(self)
  local message, code
  if self.kind == "parquet" then
    local parquet_lib <const>, reason, err_code = parquet.load_native_module()
    if not parquet_lib then return nil, reason, err_code end
    self.temp_file, message, code = parquet_lib.temporary_file(false)
    return self.temp_file and true, message, code
  end
  local is_created, path = pcall(os.tmpname)
  if not is_created then return nil, "cannot create a temporary file in /tmp for " .. self.object.key, "EIO" end
  self.temp_file, message, code = file.open(path, "w+")
  if not self.temp_file then return nil, message, code end
  return file.remove(path)
end

-- Copies the object to a temporary file, because a workbook or a Parquet file needs random access.
local function download_object(self)
  if self.temp_file then file.close(self.temp_file) end
  self.temp_file = nil
  local offset = 0
  local ok, message, code = create_temp_file(self)
  while ok and offset < self.object.size do
    local bytes, err, err_code = self.prefetcher:read_bytes(self.object, DOWNLOAD_CHUNK_BYTES, offset)
    if not bytes then return nil, err, err_code end
    offset = offset + #bytes
    ok, message, code = file.append(self.temp_file, bytes)
  end
  self.is_end = ok
  return ok, message, code
end

local function open_stream(self)
  local function read_raw(size, offset)
    self.is_end = offset >= self.object.size
    return self.prefetcher:read_bytes(self.object, size, offset)
  end
  if not self:is_xlsx_or_parquet() then return decompress.new(read_raw, self.kind) end
  if not self.is_end then
    local ok, message, code = download_object(self)
    if not ok then return nil, message, code end
  end
  local log <const> = self.log
  self.log = nil -- Log only on the first open, or each reopening would repeat the warnings.
  if self.kind == "parquet" then return parquet.open_reader(self.temp_file, log) end
  local options <const> = self.settings
  local settings <const> = {
    sheet = options.sheet, header = options.header, types = options.types, columns = options.columns,
    decimal = options.decimal, declared = options.declared,
    log = log and function(level, message) log(level, ("%s: %s"):format(self.object.key, message)) end,
  }
  local stream, message, code = decompress.new(self.temp_file, "xlsx", next(settings) and settings --[[@as any]])
  return stream, message, code == "EUNAVAILABLE" and "ECORRUPT" or code
end

local function close_stream(self)
  if self.stream then self.stream:close() end
  self.offset, self.stream = 0, nil
end

--- Whether the object is a workbook or a Parquet file, whose rows are read as JSON lines. Known after a seek or read.
---@return boolean
function Content:is_xlsx_or_parquet()
  return self.kind == "xlsx" or self.kind == "parquet"
end

---@return myco.io.parquet.reader?
function Content:parquet_reader()
  return self.kind == "parquet" and self.stream --[[@as myco.io.parquet.reader?]] or nil
end

--- Gives the values of a workbook or a Parquet file the types that JSON lacks.
---@param batch myco.record.batch
function Content:restore_types(batch)
  if self.stream and self.stream.restore_types then self.stream:restore_types(batch) end
end

--- Closes the decompressor, and the temporary copy that is made of a spreadsheet file.
function Content:close()
  close_stream(self)
  if self.temp_file then file.close(self.temp_file) end
  self.temp_file, self.is_end = nil, nil
end

--- Returns the next bytes, or "" at the end. Fails with EUNAVAILABLE or ECORRUPT if the object is truncated or corrupt.
---@param size integer
---@return string?
---@return string? message
---@return string? code
function Content:read(size)
  local is_detected, message, code = detect_compression(self)
  if not is_detected then return nil, message, code end
  local bytes
  if self.kind then
    if not self.stream then self.stream, message, code = open_stream(self) end
    if not self.stream then return nil, message, code end
    bytes, message, code = self.stream:read(size)
    if not bytes and self.kind == "parquet" and code ~= "EUNAVAILABLE" and code ~= "ECORRUPT" then
      close_stream(self) -- Start again later: a lack of memory or disk space is no reason to skip the object.
    elseif not bytes and self.is_end then
      code = "ECORRUPT" -- The whole object has been read, so a retry cannot help.
    end
  else
    bytes, message, code = self.prefetcher:read_bytes(self.object, size, self.offset)
  end
  if not bytes then return nil, message, code end
  self.offset = self.offset + #bytes
  return bytes
end

--- Moves to an offset. To move backwards, a compressed object is decompressed again from its start.
---@param offset integer
---@return true?
---@return string? message
---@return string? code
function Content:seek(offset)
  local is_detected, err, err_code = detect_compression(self)
  if not is_detected then return nil, err, err_code end
  if not self.kind then self.offset = offset end
  if self.offset > offset then close_stream(self) end
  while self.offset < offset do
    local bytes, message, code = self:read(math.min(CHUNK_BYTES, offset - self.offset))
    if not bytes then return nil, message, code end
    if bytes == "" then return nil, self.object.key .. " is shorter than its listed size", "ECORRUPT" end
  end
  return true
end

return M
