-- MySQL cannot bypass the triggers of a destination table, and change records already have the effects of the source's
-- triggers. A workflow therefore does not begin its copies if a trigger would alter what it replicates.

local table_mapping <const> = require "mycorrizal.connector.table_mapping"

local M <const> = {}

M.OPTION = {
  type = "boolean", default = false,
  doc = "begin to apply change records even if the destination has triggers that can change the replicated tables",
}

local TRIGGERS_SQL <const> = [[select trigger_name, event_object_table, action_statement
  from information_schema.triggers where trigger_schema = database() order by 1]]

-- What precedes an assignment to a column of the new row, and what follows it.
local ASSIGNMENTS <const> = { { "%f[%w_]set%s+", "" }, { "%f[%w_]into%s+", "" }, { ",%s*", "%s*:?=" } }

-- Returns the source table of each destination table. The names are in lower case, and lack the database.
local function replicated_tables(options, at)
  local sources <const> = {}
  for source in pairs(at.copy_states) do
    sources[(table_mapping.find(options, source) or source):match "[^.]*$":lower()] = source
  end
  return sources
end

local function assigns_replicated_column(body, description)
  local is_replicated <const> = {}
  for _, column in ipairs(description and description.columns or {}) do is_replicated[column.name:lower()] = true end
  for _, around in ipairs(ASSIGNMENTS) do
    for name in body:gmatch(around[1] .. "new%.([%w_$\128-\255]+)" .. around[2]) do
      if is_replicated[name] or not description then return true end
    end
  end
  return false
end

-- Returns whether a trigger may write to a replicated table. One that calls a procedure may write to any table.
local function may_write(body, sources)
  local has_write, has_table = false, false
  for word in body:gsub("'[^']*'", ""):gmatch "[%w_$\128-\255]+" do
    if word == "call" then return true end
    has_write = has_write or word == "insert" or word == "update" or word == "delete" or word == "replace"
    has_table = has_table or sources[word] ~= nil
  end
  return has_write and has_table
end

--- Fails at a workflow's first batch if a trigger can change the replicated rows.
---@param handle myco.sql_writer.handle
---@return true?
---@return string? message
---@return string? code
function M.check_first_batch(handle)
  local at <const> = handle.tables.at
  if handle.options.triggers or next(at.from or {}) then return true end
  local rows <const>, message, code = handle.session:query(TRIGGERS_SQL)
  if not rows then return nil, message, code end
  local sources <const>, names <const> = replicated_tables(handle.options, at), {}
  for _, row in ipairs(rows) do
    local source <const>, body <const> = sources[row[2]:lower()], (row[3] or ""):lower():gsub("`", "")
    if source and (may_write(body, sources) or assigns_replicated_column(body, (at.schemas or {})[source])) then
      names[#names + 1] = ("%s (on %s)"):format(row[1], row[2])
    end
  end
  if not names[1] then return true end
  return nil, ("triggers of the destination would change or duplicate replicated rows: %s. Drop them until the "
    .. "cut-over (mysqldump omits them with --skip-triggers), or set triggers = true to let them run"):format(
    table.concat(names, ", ")), "EINVAL"
end

return M
