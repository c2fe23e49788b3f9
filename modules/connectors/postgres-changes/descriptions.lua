-- Maintains the descriptions from which destinations create tables and advance sequences. See
-- mycorrizal.connector.table_schema.

local describe <const> = require "connectors.postgres.describe"
local loop <const> = require "mycorrizal.io.loop"
local lost_identity <const> = require "connectors.postgres-changes.lost_identity"
local publications <const> = require "connectors.postgres-changes.publication"
local same <const> = require "mycorrizal.deep_equal"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local INTERVAL_MS <const> = 10000 -- The stream does not contain sequences, so they are polled.

-- Records contain only the accepted columns. A destination computes generated columns, which may need any column.
local function as_delivered(handle, found, description)
  local known, wanted, has_all = handle.place and handle.place.known[found.name] or tables.columns(found), {}, true
  for _, column in ipairs(description.columns) do
    if not known[column.name] and not column.generated then has_all = false end
  end
  for _, column in ipairs(description.columns) do wanted[column.name] = has_all or known[column.name] end
  local result = table_schema.only(description, wanted)
  if result.schema .. "." .. result.table ~= found.name then -- The records of a renamed table have its first name.
    result.schema, result.table = found.name:match "^(.-)%.(.*)$"
  end
  return result
end

-- A destination may stop the workflow because of a changed key, so the table's replica identity is repaired first.
local function check_key(handle, each, description, before)
  local is_changed <const> = before and not same(description.key, before.key)
  if not (is_changed or each.keyless and description.key[1]) or handle.context.dry then return true end
  local found <const>, message, code = publications.find_table(handle.control, handle.options, handle.place, each.oid)
  if not found then return nil, message, code == "ENOTFOUND" and "ECONFLICT" or code end
  if found.keyless then description.key = {} end
  if not before or same(description.key, before.key) then return true end
  return lost_identity.repair(handle, { found })
end

--- Updates `handle.schemas` if that is due. Set `handle.next_description_ms` to 0 after a table may have changed.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.refresh(handle)
  if loop.now_ms() < handle.next_description_ms then return true end
  local oids, schemas, before = {}, {}, handle.schemas or {}
  for i, each in ipairs(handle.tables) do oids[i] = each.oid end
  local descriptions, message, code = describe.tables(handle.control, oids, true)
  -- A sequence can be dropped between two of the queries.
  if not descriptions then return nil, message, code == "ENOTFOUND" and "ECONFLICT" or code end
  for _, each in ipairs(handle.tables) do
    local now = descriptions[each.oid] and as_delivered(handle, each, descriptions[each.oid])
    if now then
      local done <const>, why, which = check_key(handle, each, now, before[each.name])
      if not done then return nil, why, which end
    end
    schemas[each.name] = now and not same(now, before[each.name]) and now or before[each.name]
  end
  if not same(schemas, handle.schemas) then handle.schemas = schemas end
  handle.next_description_ms = loop.now_ms() + INTERVAL_MS
  return true
end

return M
