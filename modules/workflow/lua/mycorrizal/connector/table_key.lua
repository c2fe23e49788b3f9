-- Makes the primary key of a table that the workflow has created follow the key of its source table. The old rows may
-- not fit the new key, so the key changes together with a new copy. Each step can be repeated after a crash:
--
--     the copy is new       The old key is dropped.
--     until it is done      The rows go to a shadow table that has the new key (`adapter.future_key`).
--     after the merge       The new key is added.

local shadow_definition <const> = require "mycorrizal.connector.shadow_definition"

local M <const> = {}

local function is_same_key(a, b)
  local is_in_a <const> = {}
  for _, name in ipairs(a) do is_in_a[name] = true end
  for _, name in ipairs(b) do
    if not is_in_a[name] then return false end
  end
  return #a == #b
end

local function key_text(key) return key[1] and ("the key (%s)"):format(table.concat(key, ", ")) or "no key" end

local function mismatch_error(adapter, description, source, may_change)
  return ("table %s has %s, but its source table %s has %s: %s it again with `mycorrizal workflow resync`"):format(
    adapter.target.table, key_text(shadow_definition.key_of(adapter.target)), source, key_text(description.key),
    may_change and "copy" or "change the key of the destination table, or drop that table. Then copy")
end

local function set_key(adapter, key, description)
  local ok <const>, message, code = adapter.dialect.set_key(adapter, key, description)
  if not ok then return nil, ("cannot change the key of table %s: %s"):format(adapter.options.table, message), code end
  adapter.target = nil
  return adapter:load()
end

--- Drops a key that the source table no longer has. Fails if the key differs and cannot be changed now, because
--- distinct rows would overwrite each other.
---@param adapter myco.table_adapter
---@param description myco.table_schema
---@param source string The name of the source table.
---@param copy_state myco.copy_state?
---@return true?
---@return string? message
---@return string? code
function M.drop_old_key(adapter, description, source, copy_state)
  if adapter.future_key and (copy_state == "done" or not is_same_key(adapter.future_key, description.key)) then
    adapter.future_key, adapter.target = nil, nil
    local ok <const>, message, code = adapter:load()
    if not ok then return nil, message, code end
  end
  local key <const> = shadow_definition.key_of(adapter.target)
  if is_same_key(key, description.key) then return true end
  if not description.key[1] and is_same_key(key, description.unused_key or {}) then return true end
  local may_change <const> = copy_state and adapter:may_alter() and adapter.target.origin == source
  if not may_change or key[1] and copy_state ~= "new" then
    return nil, mismatch_error(adapter, description, source, may_change), "EINVAL"
  end
  if not key[1] then return true end
  adapter.log("info", ("table %s: dropping %s, as in the source"):format(adapter.options.table, key_text(key)))
  return set_key(adapter, {}, description)
end

--- Adds the source's key to a table that has none, or postpones that until the table's copy is done.
---@param adapter myco.table_adapter
---@param description myco.table_schema
---@param source string
---@param copy_state myco.copy_state?
---@return true?
---@return string? message
---@return string? code
function M.add_new_key(adapter, description, source, copy_state)
  if shadow_definition.key_of(adapter.target)[1] or not description.key[1] then return true end
  if copy_state ~= "done" then
    adapter.future_key, adapter.target = description.key, nil
    return adapter:load()
  end
  local mismatch <const> = mismatch_error(adapter, description, source, true)
  adapter.log("info", ("table %s: adding %s"):format(adapter.options.table, key_text(description.key)))
  local ok <const>, message, code = set_key(adapter, description.key, description)
  if not ok then return nil, ("%s (%s)"):format(mismatch, message), code end
  return true
end

return M
