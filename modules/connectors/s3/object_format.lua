-- Selects the format of a destination's objects: how records are encoded, and how the bytes are uploaded as an object.

local key_template <const> = require "connectors.s3.key_template"
local parquet <const> = require "mycorrizal.io.parquet"
local parquet_object <const> = require "connectors.s3.parquet_object"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local upload <const> = require "connectors.s3.upload"

local M <const> = {}

---@class connectors.s3.encoder Encodes the records of one object.
---@field encode fun(self: any, batch: myco.record.batch, types: table?, is_first: boolean): string?, string?, string?
--- Returns the next bytes. Records that the format cannot hold become failures of the batch.
---@field finish (fun(self: any): string)? Returns the last bytes.

---@class connectors.s3.format
---@field path string The template of the keys.
---@field series myco.parquet_series?
---@field new_encoder fun(group: string?): connectors.s3.encoder
---@field new_object fun(client: connectors.s3.client, key: string): connectors.s3.upload

local function parquet_format(path, options, context)
  if key_template.detect_format(path) then
    return nil, "path: a Parquet object is compressed internally, so remove the extension .gz or .zst", "EINVAL"
  end
  local parquet_lib <const>, message, code = parquet.load_native_module()
  if not parquet_lib then return nil, message, code end
  local series <const> = parquet_spool.shared_series(options, context, context.place and context.place.parquet)
  local function new_encoder(group) return series:encoder(group) end
  local function new_object(client, key) return parquet_object.new(client, key, context.log) end
  return { path = path, series = series, new_encoder = new_encoder, new_object = new_object }
end

---@param options table The destination's options.
---@param context table
---@return connectors.s3.format?
---@return string? message
---@return string? code
function M.from_options(options, context)
  local compression <const>, implied_format <const> = key_template.detect_format(options.path)
  local format <const> = options.format or implied_format
  if format == "parquet" then
    return parquet_format(options.path == key_template.DEFAULT and key_template.DEFAULT_PARQUET or options.path,
      options, context)
  end
  local function new_encoder()
    local csv_writer <const> = format == "csv" and assert(context.engine:writer("csv", {
      separator = options.separator, columns = options.columns, guard_formulas = options.guard_formulas,
    }))
    return { encode = function(_, batch) return csv_writer and batch:write(csv_writer) or batch:json() end }
  end
  local function new_object(client, key) return upload.new(client, key, compression) end
  return { path = options.path, new_encoder = new_encoder, new_object = new_object }
end

return M
