-- Interprets change records (CDC) for destinations that store one whole value under each key, such as a document.

local json <const> = require "mycorrizal.json"
local positions <const> = require "mycorrizal.connector.positions"

local M <const> = {}

--- The option `changes`.
M.OPTION = {
  type = "boolean", default = true,
  doc = "apply change records (CDC): remove what is stored for a row that is deleted or gets another key; with false, "
    .. "store change records as ordinary records",
}

local TRUNCATE <const> = "cannot apply a truncate, because this destination does not know which keys came from the "
  .. "table: remove them yourself, filter out the records whose `_op` is truncate, and restart with --from start"
local UNCHANGED <const> = "the update omits the unchanged columns %s, and this destination replaces whole values: set "
  .. "`replica identity full` on the source table and restart with --from start, or `drop` those fields and "
  .. "`_unchanged`"
local NO_KEY <const> = "cannot apply a delete without the key field %s: use the source table's primary key as the key, "
  .. "or set `replica identity full` on that table and restart with --from start"

---@class myco.keyed_changes What the records of a batch do besides storing a value, by row.
---@field deletes table<integer, true> The record deletes its key, and stores nothing.
---@field old_keys table<integer, string> The record's row had this key before, which must be deleted first.
---@field problem { row: integer, reason: string }? The first change that cannot be applied.

local function note_problem(changes, row, reason)
  if reason and not (changes.problem and changes.problem.row <= row) then
    changes.problem = { row = row, reason = reason }
  end
end

--- Returns the changes in a batch.
---@param batch myco.record.batch
---@param key_field string? Without it, all records are ordinary records.
---@param value_field string? The only field that the destination stores (default: all fields).
---@return myco.keyed_changes
function M.read(batch, key_field, value_field)
  local stored_name <const> = value_field and json.encode(value_field) or '"'
  local changes <const> = { deletes = {}, old_keys = {} }
  local operations <const> = key_field and batch:column "_op" or {}
  local keys, old_keys, unchanged
  for row, operation in pairs(operations) do
    if operation and not keys then
      keys, old_keys, unchanged = batch:column(key_field), batch:column("_old." .. key_field), batch:column "_unchanged"
    end
    local reason
    if operation == "truncate" then
      reason = TRUNCATE
    elseif operation == "delete" then
      changes.deletes[row], reason = true, not keys[row] and NO_KEY:format(key_field)
    elseif operation and unchanged[row] and unchanged[row]:find(stored_name, 1, true) then
      reason = UNCHANGED:format(unchanged[row])
    elseif operation == "update" and old_keys[row] and old_keys[row] ~= keys[row] then
      changes.old_keys[row] = old_keys[row]
    end
    note_problem(changes, row, reason)
  end
  return changes
end

---@alias myco.keyed_changes.removal_check fun(row: integer): string? Returns why a row's key cannot be removed.

--- Sets the problem of `changes` if the destination cannot remove one of the keys.
---@param changes myco.keyed_changes
---@param check myco.keyed_changes.removal_check
function M.check_removals(changes, check)
  for row in pairs(changes.deletes) do note_problem(changes, row, check(row)) end
  for row in pairs(changes.old_keys) do note_problem(changes, row, check(row)) end
end

--- Returns the results with which write() stops the workflow at the problem of `changes`.
---@param changes myco.keyed_changes
---@param batch myco.record.batch
---@param at table The batch's position, as passed to write().
---@return nil
---@return string message
---@return string code
function M.stop(changes, batch, at)
  return nil, ("%s: %s"):format(positions.locate(batch, at, changes.problem.row), changes.problem.reason), "ERANGE"
end

--- Like read(), but returns the results with which write() stops the workflow if a change cannot be applied.
---@param batch myco.record.batch
---@param key_field string?
---@param at table The batch's position, as passed to write().
---@param value_field string?
---@return myco.keyed_changes?
---@return string? message
---@return string? code
function M.read_or_stop(batch, key_field, at, value_field)
  local changes <const> = M.read(batch, key_field, value_field)
  if not changes.problem then return changes end
  return M.stop(changes, batch, at)
end

return M
