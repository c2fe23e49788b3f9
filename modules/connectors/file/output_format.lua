-- Chooses the format and the compression of an output file. A new file gets those of its name. A file that has content
-- keeps what it has, whatever its name says.

local decompress <const> = require "mycorrizal.io.decompress"
local file <const> = require "mycorrizal.io.file"
local record <const> = require "mycorrizal.record"

local M <const> = {}

---@class connectors.file.layout
---@field format "jsonl"|"csv"|"xlsx"
---@field packing "gzip"|"zstd"|nil
---@field separator string?

local HEAD_MAX <const> = 1 << 16 -- The header of a CSV file must fit into this many bytes.
local PACKINGS <const> = { gz = "gzip", zst = "zstd" }
local SIGNATURES <const> = { gzip = "^\31\139", zstd = "^%(\181/\253" }
local FORMATS <const> = { csv = "csv", tsv = "csv" }
local UNSUPPORTED <const> = {
  arrow = true, avro = true, bz2 = true, feather = true, lz4 = true, ods = true, orc = true, parquet = true, xls = true,
  xlsm = true, xlsx = true, xz = true, zip = true,
}

--- Returns the layout of a new file, and an error message if the name promises a format that cannot be written.
---@param path string
---@param options { format: ("jsonl"|"csv"|"xlsx")? }
---@return connectors.file.layout
---@return string? problem
function M.of_name(path, options)
  local stem <const>, last = path:lower():match "^(.*)%.(%w+)$"
  local packing <const> = PACKINGS[last]
  local extension <const> = packing and stem:match "%.(%w+)$" or last
  local format <const> = options.format or path:find "%.xlsx$" and "xlsx" or FORMATS[extension] or "jsonl"
  if format == "xlsx" then return { format = "xlsx" } end
  if not options.format and UNSUPPORTED[extension] then
    return { format = "jsonl" }, ("cannot write the format that the name %s suggests. Use a name that ends in .jsonl, "
      .. ".csv or .tsv (optionally followed by .gz or .zst) or in .xlsx, or set `format`"):format(path)
  end
  return { format = format, packing = packing, separator = extension == "tsv" and "\t" or nil }
end

-- Whether a stored place belongs to this path. A place without `path` has only the name of its file, or hidden file.
local function is_place_of(place, path)
  if place.path then return place.path == path end
  return place.file.path == path or place.file.path:gsub("/%.([^/]*)%.%x+%-%x+%.part$", "/%1") == path
end

--- Returns the layout for the new files of a destination. An output that consists of several files keeps its layout.
---@param path string
---@param options table
---@param place table? The destination's stored place.
---@return connectors.file.layout?
---@return string? message
function M.choose(path, options, place)
  local named <const>, problem = M.of_name(path, options)
  if named.format == "xlsx" then return named end
  if place and is_place_of(place, path) and (options.whole or options.size > 0 or options.every > 0) then
    local stored <const> = place.layout or { format = "jsonl" } -- Places without a layout are of uncompressed files.
    return { format = options.format or stored.format, packing = stored.packing, separator = stored.separator }
  end
  local stat <const> = not options.whole and file.stat(path)
  if problem and not (stat and stat.size > 0) then return nil, problem end
  return named
end

-- Returns the first bytes of a file's text, and its compression.
local function read_head(path)
  local content <close>, message = io.open(path, "rb")
  if not content then return nil, message, "EIO" end
  local head <const> = content:read(HEAD_MAX) or ""
  for packing, signature in pairs(SIGNATURES) do
    if head:find(signature) then
      local stream <const> = assert(decompress.new(function(size, offset)
        content:seek("set", offset)
        return content:read(size) or ""
      end, packing))
      local text, piece, reason = "", nil, nil
      while #text < HEAD_MAX and piece ~= "" do
        piece, reason = stream:read(HEAD_MAX)
        if not piece then break end
        text = text .. piece
      end
      stream:close()
      if reason then return nil, ("cannot append to %s: %s. Move the file away"):format(path, reason), "EINVAL" end
      return text, packing
    end
  end
  return head
end

--- Returns the layout of a file that has content, and its columns if it is a CSV file.
---@param path string
---@param options { format: ("jsonl"|"csv"|"xlsx")?, separator: string?, guard_formulas: boolean? }
---@return connectors.file.layout?
---@return string[]|string|nil columns_or_message
---@return string? code
function M.of_content(path, options)
  local head <const>, packing, failure = read_head(path)
  if not head then return nil, packing, failure end
  local named <const> = M.of_name(path, options)
  local is_csv <const> = named.format == "csv" and (options.format or not head:find '^%s*{%s*["}]')
  if not is_csv then return { format = "jsonl", packing = packing } end
  local sniff <const>, reason, kind = record.sniff {
    name = path, options = { format = "csv", header = true, separator = options.separator, dates = "text" },
  }
  if not sniff then return nil, reason, kind end
  sniff:feed(#head >= HEAD_MAX and head:match "^.*\n" or head, true)
  local found <const>, message, code = sniff:found()
  if not found then return nil, ("%s: %s"):format(path, message), code end
  if found.encoding:find "^utf%-[13]" then
    return nil, ("cannot append to %s, because it is in %s. Convert it to UTF-8, or move it away")
      :format(path, found.encoding), "EINVAL"
  end
  local columns <const> = found.options.columns
  for i, name in ipairs(options.guard_formulas and columns or {}) do columns[i] = name:match "^'([=+@-].*)$" or name end
  local separator <const> = columns and columns[2] and found.options.separator or named.separator
  return { format = "csv", packing = packing, separator = separator }, columns
end

return M
