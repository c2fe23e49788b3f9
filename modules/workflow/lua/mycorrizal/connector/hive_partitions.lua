-- Adds the values of Hive-style directories, such as year=2026/city=New%20York/, to the records of the files in them.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

local NULL_PARTITION <const> = "__HIVE_DEFAULT_PARTITION__"

--- The option `partitions` of the sources that read files.
M.OPTION = {
  type = "boolean", default = false,
  doc = "add a field for each directory of the form name=value in a file's path (Hive partitioning)",
}

local function percent_decode(text)
  local decoded <const> = text:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end)
  return utf8.len(decoded) and decoded or text
end

--- Adds the partition values in the directories of `path` to the records of a batch, in the order of the directories.
---@param engine myco.record.engine
---@param batch myco.record.batch
---@param path string
---@return true?
---@return string? message
---@return string? code
function M.add_fields(engine, batch, path)
  local list <const> = {}
  for name, text in ("/" .. path):gmatch "/([^/=]+)=([^/]*)%f[/]" do
    if text ~= NULL_PARTITION then
      list[#list + 1] = { "set", fields = { [percent_decode(name)] = percent_decode(text) } }
    end
  end
  if not list[1] then return true end
  local steps <const>, message, code = engine:steps(list)
  if not steps then return nil, ("cannot add the partition values of %s: %s"):format(path, message), code end
  steps:run(batch)
  return true
end

--- Returns a source that behaves like the given one, and that also implements the option `partitions`.
---@param source table
---@param path_of fun(handle: table, position: table): string? Returns the path of the batch that was just read.
---@return table
function M.wrap(source, path_of)
  local wrapped <const>, engines <const> = merge_tables(source), setmetatable({}, { __mode = "k" })

  function wrapped.open(options, context)
    local handle <const>, message, code = source.open(options, context)
    if handle and options.partitions then engines[handle] = context.engine end
    return handle, message, code
  end

  for _, name in ipairs { "read", "at_hand" } do
    wrapped[name] = source[name] and function(handle)
      local batch <const>, part, position = source[name](handle)
      local path <const> = batch and engines[handle] and path_of(handle, position)
      if not path then return batch, part, position end
      local ok <const>, message, code = M.add_fields(engines[handle], batch, path)
      if not ok then return nil, message, code end
      -- A failed record is stored as its input line and this format, from which a retry adds the values again.
      position.found = position.found and merge_tables(position.found, { partitioned_path = path })
      return batch, part, position
    end
  end
  return wrapped
end

return M
