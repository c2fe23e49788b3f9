-- Makes a step that selects rows work like a row filter of PostgreSQL: an update that the step drops becomes the delete
-- of the row's previous version, unless that version cannot have passed the step either.

local field_origins <const> = require "mycorrizal.workflow.engine.field_origins"
local replica_edge <const> = require "mycorrizal.workflow.engine.replica_edge"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

local UNSURE <const> = "cannot tell whether a row that no longer matches was replicated before, because an earlier "
  .. "step may have made the field %s from `_table`. Such rows remain in the destination: set the field with `compute`"

--- The fields of one table's changes whose previous values are unknown, as arguments for batch:distrust().
---@class myco.workflow.unknown_fields
---@field source_table myco.workflow.source_table
---@field read table<string, true> Those that the step reads.
---@field derived table<string, true> Those of `read` that an earlier step has computed, even from a delete's nulls.
---@field all table<string, boolean> Columns map to false, so that a delete has no values of a row that was left out.
---@field from_key table<string, true> Fields that are unknown if the key changes.
---@field reads_key boolean
---@field unsure string?

---@return myco.workflow.unknown_fields
local function find_unknown_fields(step, names, source_table)
  local reads <const>, keys <const> = step_inputs.of(step).reads, replica_paths.keys_after(step) or {}
  local fields <const> = { source_table = source_table, read = {}, derived = {}, all = {}, from_key = {} }
  for _, name in ipairs(names) do
    local origin <const> = field_origins.before(step, name, source_table)
    local is_read <const> = reads[step_inputs.root(name)]
    if origin >= field_origins.COLUMN then
      local is_column <const> = origin == field_origins.COLUMN or source_table.columns[name]
      fields.all[name] = not (source_table.key and is_column) or keys[name] == true
      fields.read[name], fields.derived[name] = is_read, origin == field_origins.FROM_COLUMNS and is_read or nil
    elseif origin >= field_origins.KEY then
      fields.from_key[name], fields.reads_key = origin == field_origins.FROM_KEY or nil, fields.reads_key or is_read
    elseif origin == field_origins.UNSURE and is_read then
      fields.unsure = name
    end
  end
  return fields
end

--- Returns a function that gives the unknown fields for a row of a batch that is about to enter a step.
---@param step myco.workflow.step
---@param batch myco.record.batch
---@param schemas table<string, myco.table_schema>?
---@return fun(row: integer): myco.workflow.unknown_fields
function M.unknown_fields(step, batch, schemas)
  local tables <const>, names <const>, by_table <const> = batch:column "_table", batch:names(), {}
  return function(row)
    local name <const> = tables[row]
    by_table[name] = by_table[name] or find_unknown_fields(step, names, field_origins.source_table(schemas, name))
    return by_table[name]
  end
end

--- Turns a change into the delete of its row's previous version.
---@param batch myco.record.batch|any
---@param row integer
---@param fields myco.workflow.unknown_fields
---@param has_new_key any
function M.to_delete(batch, row, fields, has_new_key)
  batch:distrust(row, fields.all)
  if has_new_key then batch:distrust(row, fields.from_key) end
  batch:to_delete(row)
end

-- Returns the rows that a filter would pass as inserts, with their missing columns as nulls.
local function rows_passing_as_inserts(as_inserts, batch)
  local copy <const> = batch:copy()
  as_inserts:run(copy)
  return copy:column "_op"
end

-- Prepares the deletes and truncates for the step. Returns those that bypass it, because it cannot judge them.
local function prepare_removals(step, batch, operations, fields_of, as_inserts)
  local bypassing <const>, matching = {}, nil
  for row, operation in pairs(operations) do
    local fields <const> = (operation == "delete" or operation == "truncate") and fields_of(row)
    if fields and operation == "delete" and fields.source_table.is_keyless then
      matching = matching or as_inserts and rows_passing_as_inserts(as_inserts, batch)
      if matching and not matching[row] then batch:drop(row) end -- A replica must have the row that a delete names.
    elseif fields and step.kind == "filter" then
      batch:distrust(row, fields.derived)
    elseif fields then
      bypassing[#bypassing + 1] = row
      batch:drop(row)
    end
  end
  return bypassing
end

-- Turns the dropped updates into deletes, and returns their rows.
local function delete_departed_rows(batch, updates, olds, fields_of, warn)
  local remaining <const>, deletes <const> = batch:column "_op", {}
  for _, row in ipairs(updates) do
    if remaining[row] == nil and batch:restore(row) then
      local fields <const> = fields_of(row)
      if batch:distrust(row, fields.read) or olds[row] and fields.reads_key then
        M.to_delete(batch, row, fields, olds[row])
        deletes[#deletes + 1] = row
      else
        batch:drop(row)
        if fields.unsure then warn(UNSURE:format(fields.unsure)) end
      end
    end
  end
  return deletes
end

--- Returns the guard of a step that selects rows for a replica, or nil for other steps.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  if not step_inputs.of(step).selects or not replica_paths.deletes_after(step) then return nil end
  local as_inserts, again
  return function(batch, pass)
    if step.kind == "filter" and not again then
      local where <const> = step.options.where
      as_inserts = assert(pass.engine:steps { { "set", fields = { _op = "insert" } }, { "filter", where = where } })
      again = assert(pass.engine:steps { { "filter", where = where, changes = true } })
    end
    local fields_of <const>, olds <const> = M.unknown_fields(step, batch, pass.schemas), batch:keyed { "_old" }
    -- If a row would pass as an insert, the condition means to omit its update.
    local is_wanted <const> = as_inserts and step_inputs.of(step).reads._op
      and rows_passing_as_inserts(as_inserts, batch)
    local updates <const> = {}
    for row, operation in pairs(pass.operations) do
      if pass.updates[operation] and not (is_wanted and is_wanted[row]) then updates[#updates + 1] = row end
    end
    local bypassing <const> = prepare_removals(step, batch, pass.operations, fields_of, as_inserts)
    return function()
      for _, row in ipairs(bypassing) do batch:restore(row) end
      local deletes <const> = updates[1] and delete_departed_rows(batch, updates, olds, fields_of, pass.warn) or {}
      if deletes[1] and again then again:run(batch) end
      if deletes[1] then replica_edge.report(pass.range, { step = step, makes_deletes = true }) end
    end
  end
end

local function names_operations(step)
  return step_inputs.mentions(step, "delete") or step_inputs.mentions(step, "update")
end

local function ignores_old_values(step)
  local inputs <const> = step_inputs.of(step)
  return inputs.selects or next(inputs.derives) or next(inputs.reads) or inputs.is_opaque
    or step.kind == "trim" or step.kind == "clean"
end

--- Returns the guard of a first step that splits each update of a table without a key into a delete and an insert. The
--- steps then treat both versions of the row alike, unless they distinguish operations.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.keyless_guard(step)
  for _, earlier in ipairs(step.after) do
    if earlier.role ~= "source" or not earlier.side.tells_changes then return nil end
  end
  if not replica_paths.deletes_after(step) or replica_paths.any_transform_from(step, names_operations)
    or not replica_paths.any_transform_from(step, ignores_old_values) then return nil end
  return function(batch, pass)
    local olds <const>, rows <const> = batch:keyed { "_old" }, {}
    local fields_of <const> = next(olds) and M.unknown_fields(step, batch, pass.schemas)
    for row in pairs(olds) do
      local source_table <const> = fields_of(row).source_table
      rows[row] = source_table.is_keyless and source_table.columns or nil
    end
    if not next(rows) then return nil end
    batch:split_updates(rows)
    batch:save_originals() -- Each half can fail, and is then retried without the other.
  end
end

return M
