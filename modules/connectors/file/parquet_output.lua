-- Parquet records are first written to a hidden temporary file (the "spool"), which can be truncated and continued
-- after a crash. Once a checkpoint lists the spool as finished, the Parquet file replaces the spool and then gets its
-- final name. Both steps are atomic, so the records exist under exactly one name at any time.

local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"
local output_paths <const> = require "connectors.file.output_paths"
local parquet <const> = require "mycorrizal.io.parquet"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"

local M <const> = {}

local function close_at_scope_exit(descriptor)
  return descriptor and setmetatable({}, { __close = function() file.close(descriptor) end })
end

-- Returns the first finished file below `directory` that fits `pattern`, in which `{}` stands for a part of a name.
local function find_first_file(directory, pattern, target_name)
  local wanted <const>, rest <const> = pattern:match "^([^/]*)/*(.*)$"
  if rest ~= "" and not wanted:find("{}", 1, true) then
    return find_first_file(directory .. wanted .. "/", rest, target_name)
  end
  local names <const>, name_pattern <const> = {}, "^" .. wanted:gsub("%p", "%%%0"):gsub("%%{%%}", ".*") .. "$"
  for name in file.entries(directory) do
    local fits <const> = name:find(name_pattern)
      or rest == "" and output_paths.is_derived_from(directory .. name, directory .. target_name)
    names[#names + 1] = (name == wanted or fits and name:sub(1, 1) ~= ".") and name or nil
  end
  table.sort(names)
  for _, name in ipairs(names) do
    local path = directory .. name ---@type string?
    if rest ~= "" then path = find_first_file(path .. "/", rest, target_name) end
    if path then return path end
  end
  return nil
end

local function find_existing_types(destination)
  local directory <const>, name <const> = destination.path:match "^(.*/)(.*)$"
  local data_set <const> = destination.data_set or { root = directory, pattern = name }
  local first_path <const> = find_first_file(data_set.root, data_set.pattern, name)
  if not first_path then return false end
  local descriptor <const>, reason = file.open(first_path, "r")
  if not descriptor then return nil, reason, "EDENIED" end
  local _ <close> = close_at_scope_exit(descriptor)
  local types <const>, message, code = parquet.read_types(descriptor)
  return types, message and ("%s: %s"):format(first_path, message), code
end

--- Appends a batch to the temporary file that is later converted to Parquet. After an error, no record was added.
---@param destination table
---@param batch myco.record.batch
---@param types table<string, myco.table_schema>?
---@return true?
---@return string? message
---@return string? code
function M.write(destination, batch, types)
  local series <const>, writer <const> = destination.series, destination.writer
  writer.group = writer.group or series:group_name(batch, destination.data_set and destination.data_set.name)
  local is_ready <const>, problem, err_code = series:adopt_group_types(writer.group, find_existing_types, destination)
  if not is_ready then return nil, problem, err_code end
  local buffer <const>, message, code = writer:encode_to_buffer(batch, types, destination.output.size == 0)
  if not buffer then return nil, message, code end
  return destination.output:add(buffer)
end

--- Completes the temporary file with its column types. After an error, it can be called again.
---@param encoder myco.parquet_spool
---@param output connectors.file.output
---@return true?
---@return string? message
---@return string? code
function M.finish(encoder, output)
  return output:add((output.size == 0 and parquet_spool.HEADER or "") .. encoder:finish())
end

local function write_parquet(spool, path, log)
  local ok, message, code = file.remove(path) -- Use a new file: a cancelled conversion may still write to the old one.
  if not ok and code ~= "ENOTFOUND" then return nil, message, code end
  local output_fd <const>, reason, err_code = file.open(path, "wx+")
  if not output_fd then return nil, reason, err_code end
  local _ <close> = close_at_scope_exit(output_fd)
  ok, message, code = parquet.convert_spool(spool, output_fd, log)
  if ok then return file.sync(output_fd) end
  file.remove(path) -- Frees the space. If removal fails, the next attempt reports that.
  return nil, message, code
end

-- Writes the Parquet file beside the spool. Returns false if the file at `path` is not a spool.
local function convert_to_new_file(path, target, log)
  local spool_fd <const>, reason, open_code = file.open(path, "r")
  if not spool_fd then return nil, reason, open_code end
  local _ <close> = close_at_scope_exit(spool_fd)
  local header_bytes <const>, err, err_code = file.read(spool_fd, #parquet_spool.HEADER, 0)
  if not header_bytes then return nil, err, err_code end
  if header_bytes ~= parquet_spool.HEADER then return false end
  local ok <const>, message, code =
    write_parquet(spool_fd, path .. ".new", function(level, text) log(level, ("%s: %s"):format(target, text)) end)
  if not ok then return nil, ("cannot convert the records in %s to Parquet: %s"):format(path, message), code end
  return true
end

--- Converts a finished temporary file of records to Parquet, in place. Does nothing to a file in another format.
---@param path string The hidden file.
---@param target string The destination's path, for messages.
---@param log myco.io.parquet.log
---@return true?
---@return string? message
---@return string? code
function M.convert_spool(path, target, log)
  local ok, message, code = convert_to_new_file(path, target, log) -- Closes the spool: Windows replaces no open file.
  if not ok then return ok == false or nil, message, code end
  core.fault "parquet.converted"
  ok, message, code = file.rename(path .. ".new", path)
  core.fault "parquet.replaced"
  return ok, message, code
end

return M
