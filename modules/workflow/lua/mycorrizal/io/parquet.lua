-- Reads and writes Parquet files through the native module `parquet`, which does the work on threads of its own.

local native <const> = require "mycorrizal.modules.native"
local poll <const> = require "mycorrizal.io.poll"

local M <const> = {}

---@alias myco.io.parquet.log fun(level: string, message: string)

---@class myco.io.parquet.job
---@field private native any
---@field private poll myco.io.poll
local ParquetJob <const> = {}
ParquetJob.__index = ParquetJob

---@return myco.io.parquet.job?
---@return string? message
---@return string? code
local function start_parquet_job(...)
  local parquet_library <const>, load_error = native.load "parquet"
  if not parquet_library then return nil, load_error, "ENOTSUP" end
  local job <const>, event, code = parquet_library.start(...)
  if not job then return nil, event, code end
  return (setmetatable({ native = job, poll = poll.open(event) }, ParquetJob))
end

--- Waits for the next result of this background Parquet job, and logs its warnings.
---@param log myco.io.parquet.log?
---@return string? result
---@return string? message
---@return string? code
function ParquetJob:take(log)
  local result, warnings, code = self.native:take()
  while result == false do
    self.poll:wait()
    result, warnings, code = self.native:take()
  end
  if not result then return nil, warnings, code end
  if log and warnings ~= "" then log("warn", (warnings:sub(1, -2):gsub("%z", "; "))) end
  return result
end

function ParquetJob:close()
  self.poll:close()
  self.native:close()
end
ParquetJob.__close = ParquetJob.close

local is_duckdb_loaded = false

--- Returns the native module, once libduckdb is loaded. The code is ENOTSUP if either is missing.
---@return table?
---@return string? message
---@return string? code
function M.load_native_module()
  if not is_duckdb_loaded then
    local job <close>, start_error, start_code = start_parquet_job "load"
    if not job then return nil, start_error, start_code end
    local ok <const>, message, code = job:take()
    if not ok then return nil, message, code end
    is_duckdb_loaded = true
  end
  return native.load "parquet"
end

--- Converts a file of buffered records (see modules/parquet/spool.h) to Parquet. The caller closes both descriptors.
---@param spool integer
---@param output integer An empty file that is open for reading and writing, but not for appending.
---@param log myco.io.parquet.log
---@return true?
---@return string? message
---@return string? code
function M.convert_spool(spool, output, log)
  local job <close>, start_error, start_code = start_parquet_job("convert", spool, output)
  if not job then return nil, start_error, start_code end
  local ok <const>, message, code = job:take(log)
  return ok and true, message, code
end

--- Returns the packed column types of an open Parquet file. The code is ECORRUPT if it is not a complete one.
---@param descriptor integer
---@return string?
---@return string? message
---@return string? code
function M.read_types(descriptor)
  local job <close>, start_error, start_code = start_parquet_job("read", descriptor)
  if not job then return nil, start_error, start_code end
  local types <const>, message, code = job:take()
  if types then return types end
  return nil, message, code == "EUNAVAILABLE" and "ECORRUPT" or code
end

--- Presents the rows of a Parquet file as JSON Lines, through the same interface as a decompressor.
---@class myco.io.parquet.reader
---@field at integer The number of bytes that read() has returned.
---@field types string? The binary-encoded column types, which are known after the first read.
---@field private job myco.io.parquet.job
---@field private log myco.io.parquet.log?
---@field private lines string
---@field private from integer The first byte of `lines` that has not been returned.
local Reader <const> = {}
Reader.__index = Reader

--- Starts to read an open file.
---@param descriptor integer
---@param log myco.io.parquet.log?
---@return myco.io.parquet.reader?
---@return string? message
---@return string? code
function M.open_reader(descriptor, log)
  local job <const>, message, code = start_parquet_job("read", descriptor)
  if not job then return nil, message, code end
  return (setmetatable({ job = job, log = log, at = 0, lines = "", from = 1 }, Reader))
end

---@private
function Reader:fill_buffer()
  if self.from <= #self.lines then return true end
  local lines <const>, message, code = self.job:take()
  if not lines then return nil, message, code end
  self.lines, self.from = lines, 1
  return true
end

--- Returns whether all rows have been read. Returns false on an error, which the next read() reports.
---@return boolean
function Reader:is_at_end() return self:fill_buffer() == true and self.lines == "" end

--- Returns up to `size` bytes, or "" at the end. The code is EUNAVAILABLE if the file has no footer yet, and ECORRUPT
--- if it cannot be decoded.
---@param size integer
---@return string? bytes
---@return string? message
---@return string? code
function Reader:read(size)
  if not self.types then
    local column_types <const>, message, code = self.job:take(self.log)
    if not column_types then return nil, message, code end
    self.types = column_types
  end
  local ok <const>, message, code = self:fill_buffer()
  if not ok then return nil, message, code end
  local bytes <const> = self.lines:sub(self.from, self.from + size - 1)
  self.from, self.at = self.from + #bytes, self.at + #bytes
  return bytes
end

--- Gives the parsed rows the types that JSON lacks: dates, times, timestamps, UUIDs and bytes.
---@param batch myco.record.batch
function Reader:restore_types(batch) assert(native.load "parquet").restore_types(batch, self.types) end

function Reader:close() self.job:close() end

-- The names in version 0.2.0, which the users of parquet_spool.encoder() call.
M.load, M.convert, M.reader = M.load_native_module, M.convert_spool, M.open_reader

return M
