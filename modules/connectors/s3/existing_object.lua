-- Finds the column types of a Parquet object that a destination's stored position does not know, such as one from
-- before `--from now`, so that new objects agree with it.

local file <const> = require "mycorrizal.io.file"
local key_template <const> = require "connectors.s3.key_template"
local parquet <const> = require "mycorrizal.io.parquet"

local M <const> = {}

local CHUNK_BYTES <const>, OBJECT_BYTES_MAX <const> = 8 << 20, 1 << 30
local PAGES_MAX <const> = 10 -- The prefix may have any number of unrelated objects.

local function find_first_object(client, template)
  local pattern <const> = key_template.pattern(template)
  local token
  for _ = 1, PAGES_MAX do
    local objects <const>, next_token, code = client:list_objects(template:match "^[^{]*", token)
    if not objects then return nil, next_token, code end
    for _, object in ipairs(objects) do
      if object.size > 0 and object.size <= OBJECT_BYTES_MAX and object.key:find(pattern) then return object end
    end
    if not next_token then break end
    token = next_token
  end
  return false
end

local function read_types(client, object, descriptor)
  for offset = 0, object.size - 1, CHUNK_BYTES do
    local range <const> = ("bytes=%d-%d"):format(offset, math.min(offset + CHUNK_BYTES, object.size) - 1)
    local result, message, code =
      client:request { method = "GET", key = object.key, size = CHUNK_BYTES, headers = { "range", range } }
    if result then result, message, code = file.append(descriptor, result.body) end
    if not result then return nil, message, code end
  end
  return parquet.read_types(descriptor)
end

--- Returns the packed column types of the first object whose key fits a template, or false if there is none.
---@param client connectors.s3.client
---@param template string
---@return string|false|nil
---@return string? message
---@return string? code
function M.find_types(client, template)
  local object <const>, problem, err_code = find_first_object(client, template)
  if not object then return object, problem, err_code end
  local descriptor <const>, reason, open_code = assert(parquet.load_native_module()).temporary_file(false)
  if not descriptor then return nil, reason, open_code end
  local _ <close> = setmetatable({}, { __close = function() file.close(descriptor) end })
  local types <const>, message, code = read_types(client, object, descriptor)
  return types, message and ("%s: %s"):format(object.key, message), code
end

return M
