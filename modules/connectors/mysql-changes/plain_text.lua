-- Other databases lack MySQL's collations, but the usual ones compare *plain* text (printable ASCII without a backslash
-- or a trailing space) as if it were in lower case. So the source remembers in which fields it has delivered any other
-- text, which is *special*. The destinations can repeat foreign key actions on all remaining fields.

local json <const> = require "mycorrizal.json"
local recopies <const> = require "connectors.mysql-changes.recopies"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

--- Returns why a column may have special text in the destinations, or nil if it has none.
---@param handle connectors.binlog.handle
---@param name string The table.
---@param column string
---@return string?
function M.find_doubt(handle, name, column)
  local special_fields <const> = handle.registry.tables[name].special_fields
  if not special_fields then return ("the text keys of %s are unchecked until its next resync"):format(name) end
  return special_fields[table_schema.field(column):lower()]
    and ("the column %s of %s has had text that is not plain ASCII"):format(column, name) or nil
end

-- Returns why the destinations may not repeat the actions exactly, or nil if they will.
local function find_doubt_in_actions(handle, actions, has_plain_values)
  local is_looked_up <const> = {}
  for _, key in ipairs(actions.keys) do is_looked_up[key.child] = true end
  for _, key in ipairs(actions.keys) do
    for i, column in ipairs(key.columns) do
      local doubt <const> = column.is_folded and (not has_plain_values and "a changed key is not plain ASCII"
        or M.find_doubt(handle, key.child, column.name)
        or is_looked_up[key.parent] and M.find_doubt(handle, key.parent, key.referenced[i]))
      if doubt then return doubt end
    end
  end
end

--- Notes the special text in the batch, and schedules copies that correct the batch's cascades if it affects them.
---@param handle connectors.binlog.handle
function M.check_batch(handle)
  local fields_by_table <const>, cascades <const> = handle.stream.decoder:special_text(handle.batch)
  for name, fields in pairs(fields_by_table) do
    local special_fields <const> = (handle.registry.tables[name] or {}).special_fields
    for field in pairs(special_fields and fields or {}) do
      if not special_fields[field:lower()] then
        special_fields[field:lower()], handle.is_unsaved = true, true
        handle.stream.decoder:undefine()
      end
    end
  end
  for actions_json, has_plain_values in pairs(cascades) do
    local actions <const> = json.decode(actions_json)
    local doubt <const> = find_doubt_in_actions(handle, actions, has_plain_values)
    for _, key in ipairs(doubt and actions.keys or {}) do
      recopies.schedule_cascades(handle, { [key.child] = { mode = "replace", reason = doubt } })
    end
  end
end

return M
