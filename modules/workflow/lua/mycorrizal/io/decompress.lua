-- Reads a compressed file as a stream, from its start and in constant memory.

local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"
local native <const> = require "mycorrizal.modules.native"

local M <const> = {}

local READ_CHUNK_BYTES <const> = 1 << 16

---@alias myco.io.decompressor.kind "gzip"|"zstd"|"xz"|"bzip2"|"xlsx"|"parquet"

---@class myco.io.decompressor
---@field restore_types fun(self: myco.io.decompressor, batch: myco.record.batch)? For a workbook or a Parquet file.
---@field at integer The number of bytes that read() has returned.
---@field private source fun(size: integer, offset: integer): string?, string?, string?
---@field private decoder any
---@field private chunk string Compressed input; the bytes before the index `from` are consumed.
---@field private from integer
---@field private offset integer The next offset to read in the compressed file.
---@field private is_whole boolean Whether the input so far ends with a complete compressed stream.
local Decompressor <const> = {}
Decompressor.__index = Decompressor

-- Creates a decoder. The rarer formats are in a native module, which is loaded on first use.
local function open_decoder(kind)
  if kind == "gzip" or kind == "zstd" then return core.unpack_open(kind) end
  local unpack_library, message, code = native.load "unpack"
  if not unpack_library then return nil, message, code end
  return unpack_library.open(kind)
end

--- Starts to decompress an open file, which the caller still owns, or the bytes that a function returns.
---@param input integer|fun(size: integer, offset: integer): string?, string?, string?
---@param kind myco.io.decompressor.kind
---@param options any For xlsx, the sheet's name or the reader's settings. For Parquet, a table with the field `log`.
---@return myco.io.decompressor?
---@return string? message
---@return string? code
function M.new(input, kind, options)
  if kind == "xlsx" then return require("mycorrizal.io.xlsx_reader").new(input --[[@as any]], options) --[[@as any]] end
  if kind == "parquet" then
    return require("mycorrizal.io.parquet").open_reader(input --[[@as integer]], options and options.log) --[[@as any]]
  end
  local decoder, message, code = open_decoder(kind)
  if not decoder then return nil, message, code end
  local read_input = input
  if math.type(input) then read_input = function(size, offset) return file.read(input, size, offset) end end
  local self = { at = 0, source = read_input, decoder = decoder, chunk = "", from = 1, offset = 0, is_whole = true }
  return (setmetatable(self, Decompressor))
end

local function read_chunk(self)
  local chunk, message, code = self.source(READ_CHUNK_BYTES, self.offset)
  if not chunk then return nil, message, code end
  -- Rejects a leading zero byte. The decoders would skip it as padding, but no valid file starts with one.
  if self.offset == 0 and chunk:byte() == 0 then
    return nil, "the compressed file starts with zero bytes, so it is incomplete or corrupt", "EUNAVAILABLE"
  end
  self.chunk, self.from, self.offset = chunk, 1, self.offset + #chunk
  return #chunk > 0
end

--- Returns at least one byte, or "" at the end. Fails with EUNAVAILABLE if the file is truncated or still growing.
---@param size integer The maximum number of bytes.
---@return string? bytes
---@return string? message
---@return string? code
function Decompressor:read(size)
  local bytes, message, code
  local has_more = true
  repeat
    if self.from > #self.chunk then has_more, message, code = read_chunk(self) end
    if has_more == nil then return nil, message, code end
    bytes, message, code = core.unpack_next(self.decoder, self.chunk, self.from, size)
    if not bytes then return nil, message, code end
    self.from, self.is_whole = message, code
  until #bytes > 0 or not has_more
  if #bytes == 0 and not self.is_whole then return nil, "the compressed file is truncated", "EUNAVAILABLE" end
  self.at = self.at + #bytes
  return bytes
end

--- Frees the decoder's memory, which can be up to 65 MiB. The file stays open.
function Decompressor:close()
  core.unpack_close(self.decoder)
end

return M
