-- Divides a batch among its destination tables. Ordinary records go to the table that the options name, and each change
-- record (CDC) goes to the table in its `_table` field. The net effect of the changes to one table forms one part:
--
--     { _op = "insert", _table = "public.orders", id = 1 }      part 1: public.orders    put 1
--     { _op = "delete", _table = "public.lines", id = 7 }       part 2: public.lines     delete 7
--
-- If the order across tables matters, as with a foreign key, only consecutive changes are grouped into one statement.

local casts <const> = require "mycorrizal.connector.casts"
local described_table <const> = require "mycorrizal.connector.described_table"
local group_order <const> = require "mycorrizal.connector.group_order"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local positions <const> = require "mycorrizal.connector.positions"
local replica_table <const> = require "mycorrizal.connector.replica_table"
local schema <const> = require "mycorrizal.connector.schema"
local sql_cascade <const> = require "mycorrizal.connector.sql_cascade"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

--- The reason for rejecting a change whose row is missing from a table without a key.
M.NO_EQUAL_ROW = "cannot apply the change: the table has no primary key, and no row has the record's previous values. "
  .. "Insert the missing row, or set the option `key`"

---@class myco.workflow.tables.group The rows that one SQL statement writes.
---@field part table The adapter (myco.table_adapter) of the destination table to which these rows are written.
---@field number integer the group's index among all groups of the batch
---@field what "truncate"|"delete"|"move"|"update"|"put" the operation
---@field stage integer Groups with a lower stage are written first. It is 0 for records that are not change records.
---@field row integer the batch row of the group's first record
---@field from integer the index of the group's first row in the adapter's row buffer
---@field to integer the index of its last row
---@field columns integer[]
---@field resets table[]? The columns of `part.target` that get their defaults. See omitted_columns.lua.
---@field may_miss boolean True if changes to missing rows are skipped, because those rows have not been copied yet.

--- How changes are grouped, unless they are simply merged. True: each group contains only consecutive changes. "moves":
--- the same, but a key is changed by an update, which foreign keys do not take for a delete. "reinserted": the changes
--- are merged, and rows are deleted before they are written, so that they can exchange unique values.
---@alias myco.workflow.tables.order boolean|"moves"|"reinserted"

---@class myco.workflow.tables.groups
---@field [integer] myco.workflow.tables.group|myco.sql_cascade
---@field waits boolean a failed record pauses the workflow instead of being skipped
---@field has_changes boolean
---@field in_order boolean True if each group contains only consecutive changes, in their original order.

---@class myco.workflow.tables
---@field options table the values of the options in schema.lua
---@field new_adapter fun(options: table): myco.table_adapter without `key`, the adapter uses the primary key
---@field engine "postgres"|"mysql"|"sqlite"
---@field private cascades table[]? The cascade records of the batch.
---@field at table? The positions and other properties of the batch that is being written.
---@field writer myco.sql_writer.handle?
---@field shadows myco.shadow_tables? Keeps unfinished copies away from the tables.
---@field private schemaless myco.workflow.tables.flat?
---@field private names table<string, string> The destination table of each source table that the options do not map.
---@field private sources table<string, string> For each destination table, the one source table that may write to it.
---@field private schemas table<string, myco.table_schema> The latest descriptions of the source's tables.
---@field private types table<string, myco.table_schema>? The same, and the partial descriptions.
---@field private apply_casts function
---@field private followed table<string, myco.table_schema> The last description applied for each source table.
---@field private applied_schemas table? The last value of `schemas` to which all destination tables were adapted.
---@field private changes any the native object that computes the net effect of change records
---@field private plain_adapter myco.table_adapter? the adapter for records that are not change records
---@field private adapters table<string, myco.table_adapter> the adapters for change records, by table
local Tables <const> = {}
Tables.__index = Tables

--- Callbacks for a database without schemas, in which a destination table is named without the source table's schema.
---@class myco.workflow.tables.flat
---@field claim fun(table: string, source: string): string?, string?, string? Stores that a table receives the changes
--- of a source table, unless it already receives those of another one. Returns the source table that is stored.
---@field qualify (fun(name: string): string)? Returns a name in which the dots of `name` are part of the table's name.

---@param options table
---@param library any the connector's native module
---@param new_adapter fun(options: table): myco.table_adapter
---@param schemaless myco.workflow.tables.flat?
---@return myco.workflow.tables
function M.new(options, library, new_adapter, schemaless)
  return setmetatable({
    options = options, new_adapter = new_adapter, schemaless = schemaless, adapters = {}, names = {}, sources = {},
    schemas = {}, followed = {}, apply_casts = casts.new_converter(options.casts),
    changes = options.changes and library.effect() or nil,
  }, Tables)
end

--- Returns the error results that a connector's find() must return for a table that does not exist.
---@param rows string[][]? The names of the existing tables, as the rows of a query.
---@param name string
---@return nil
---@return string message
---@return string code
---@return true is_missing
function M.missing_table(rows, name)
  local names <const> = {}
  for i, row in ipairs(rows or {}) do names[i] = row[1] end
  return nil, schema.no_table(names, name), "ENOTFOUND", true
end

--- Returns an error. If it is lasting, names its source table, which the workflow may then pause.
---@param source string?
---@return nil, string?, string?, boolean?
function Tables:blame(source, message, code, is_missing)
  if self.at and table_errors.is_lasting(code) then self.at.failed_table = source end
  return nil, message, code, is_missing
end

local function adapter_for(self, name)
  self.adapters[name] = self.adapters[name] or self.new_adapter(merge_tables(self.options, { table = name }))
  return self.adapters[name]
end

Tables.adapter = adapter_for

-- Returns the adapter for records that are not change records.
local function non_cdc_adapter(self)
  if self.plain_adapter then return self.plain_adapter end
  if not self.options.table then
    return nil, "the option `table` is required: only change records (CDC) carry their own table name",
      "EINVAL"
  end
  self.plain_adapter = self.new_adapter(merge_tables(self.options, { key = self.options.key or {} }))
  return self.plain_adapter
end

-- Strips the schema from a source table's name. Any dot, or none, may be the separator, so this tries each split. It
-- returns the first result that exists as a destination table, or else the first result.
local function table_name_without_schema(self, name)
  local description <const> = self.options.create and self.schemas[name]
  local candidates <const> = { description and description.table or nil }
  for start in (description and "" or name):gmatch "%.()." do candidates[#candidates + 1] = name:sub(start) end
  candidates[#candidates + 1] = name
  for i, candidate in ipairs(candidates) do
    if self.schemaless.qualify and candidate:find(".", 1, true) then
      candidates[i] = self.schemaless.qualify(candidate)
    end
    local exists <const>, message, code, is_missing = adapter_for(self, candidates[i]):load()
    if exists then return candidates[i] end
    if not is_missing then return nil, message, code end
  end
  return candidates[1]
end

-- Chooses the destination table for a source table that neither the option `table` nor `tables` maps.
local function default_table_name(self, name)
  if not self.schemaless then return name end
  if self.names[name] then return self.names[name] end
  local table_name, message, code = table_name_without_schema(self, name)
  if not table_name then return nil, message, code end
  local claimed_by = self.sources[table_name]
  if not claimed_by then claimed_by, message, code = self.schemaless.claim(table_name, name) end
  if not claimed_by then return nil, message, code end
  self.sources[table_name] = claimed_by
  if claimed_by ~= name and claimed_by ~= "public." .. name and name ~= "public." .. claimed_by then
    return nil, ("the source tables %s and %s would both be written to table %s: map one with the option `tables`, "
      .. "such as tables = { [%q] = \"another_table\" }"):format(claimed_by, name, table_name, name), "EINVAL"
  end
  if adapter_for(self, table_name).target then self.names[name] = table_name end
  return table_name
end

-- Returns the name of the destination table for source table `name`. Except in a dry run, first creates or alters the
-- destination table to match the source table's description.
local function destination_table(self, name, is_dry_run)
  local mapped_name <const>, is_derived <const> = table_mapping.find(self.options, name)
  if not mapped_name and name == "" then
    return nil, "a record has no _table field, and the option `table` is not set", "EINVAL"
  end
  local table_name, message, code = mapped_name, nil, nil
  if not table_name then table_name, message, code = default_table_name(self, name) end
  if not table_name then return nil, message, code end
  local adapter <const> = adapter_for(self, table_name)
  if self.options.casts and not adapter.source then adapter.target = nil end -- Its encoding depends on the source.
  adapter.types, adapter.source = table_schema.types_of(self.types, name), name
  local description <const> = self.schemas[name]
  if not description or self.followed[name] == description then return table_name end
  if self.options.casts then
    local ok <const>, err, err_code = casts.check_key(name, description, self.options.key or description.key)
    if not ok then return nil, err, err_code end
    adapter.target = nil -- Its encoding also depends on the source's types.
  end
  if is_dry_run then
    adapter.description = description
    return table_name
  end
  local ok <const>, err, err_code =
    described_table.follow(adapter, description, name, mapped_name ~= nil and not is_derived,
      self.shadows and self.shadows:state_of(table_name, name))
  if not ok then return nil, err, err_code end
  self.followed[name] = adapter.future_key or description -- A table that awaits its key must be followed again.
  if adapter.future_key then self.applied_schemas = nil end
  return table_name
end

--- Sets the source tables' descriptions for later batches. A destination table is altered only when its changes arrive.
---@param schemas table<string, myco.table_schema>?
---@param types table<string, myco.table_schema>?
function Tables:describe(schemas, types)
  self.schemas, self.types = self.changes and self.apply_casts(schemas) or {}, self.apply_casts(types)
end

--- Creates or alters a destination table for each described source table, even if no change has arrived for it. If an
--- earlier step may filter out whole tables, a table is created only when its first change arrives.
---@param at { schemas: table<string, myco.table_schema>?, types: table?, is_filtered: boolean? }
---@return true?
---@return string? message
---@return string? code
function Tables:follow(at)
  self:describe(at.schemas, at.types)
  if not next(self.schemas) or self.applied_schemas == self.schemas then return true end
  local names <const> = {}
  for name in pairs(self.schemas) do
    if self.followed[name] or self.options.create and not at.is_filtered then names[#names + 1] = name end
  end
  table.sort(names)
  local is_complete = true
  for _, name in ipairs(names) do
    local table_name <const>, message, code = destination_table(self, name)
    if not table_name then return self:blame(name, message, code) end
    is_complete = is_complete and self.followed[name] == self.schemas[name]
  end
  self.applied_schemas = is_complete and self.schemas or nil
  return true
end

-- Returns the distinct adapters for the names of source tables, and the index of the adapter for each name.
local function adapters_for_tables(self, names, is_dry_run)
  local adapters, adapter_indexes, index_by_table = {}, {}, {}
  for i, name in ipairs(names) do
    local table_name <const>, message, code = destination_table(self, name, is_dry_run)
    if not table_name then return self:blame(name, message, code) end
    if not index_by_table[table_name] then
      adapters[#adapters + 1] = adapter_for(self, table_name)
      index_by_table[table_name], adapters[#adapters].batch_tables = #adapters, {}
    end
    adapter_indexes[i] = index_by_table[table_name]
    adapters[adapter_indexes[i]].batch_tables[name] = true
  end
  return adapters, adapter_indexes
end

--- Returns whether a group deletes from a table without a key. Each record then deletes one row with equal values.
---@param group myco.workflow.tables.group
---@return boolean
function M.deletes_by_value(group) return group.what == "delete" and #group.part.target.keys == 0 end

--- Reads the description of the table that the option `table` names, if it is set.
---@return true?
---@return string? message
---@return string? code
function Tables:load()
  if not self.options.table and self.changes then return true end
  local adapter, message, code = non_cdc_adapter(self)
  if not adapter then return nil, message, code end
  return adapter:load()
end

-- Calls a method of each table's adapter with its part of the batch. Returns the adapters and all rejected rows.
local function call_adapters(self, method, batch, in_order)
  local table_names
  if self.changes then table_names, self.cascades = self.changes:read(batch) end
  -- Do not create a table for an empty batch: it only stores a position, and has no values to infer columns from.
  local needs_no_table <const> = not self.options.table or self.options.create or next(self.schemas)
  if not table_names and batch:count() == 0 and needs_no_table then return {}, {}, false end
  if not table_names then
    local adapter, message, code = non_cdc_adapter(self)
    if not adapter then return nil, message, code end
    adapter.types = table_schema.types_of(self.types, "")
    local rejections, is_missing
    rejections, message, code, is_missing = adapter[method](adapter, batch)
    if not rejections then return nil, message, code, is_missing end
    return { adapter }, rejections, false
  end
  local adapters, adapter_indexes, code = adapters_for_tables(self, table_names, method == "would")
  if not adapters then return nil, adapter_indexes, code end
  self.changes:assign(adapter_indexes, self.at and self.at.replica and self.at.replica.omits_fields)
  local all_rejected = {}
  for i, adapter in ipairs(adapters) do
    local rejections, message, is_missing = {}, nil, nil
    if not replica_table.is_unused(self, adapter, batch) then
      rejections, message, code, is_missing = adapter[method](adapter, batch, self.changes, i, in_order)
    end
    if not rejections then return self:blame(adapter.source, message, code, is_missing) end
    table.move(rejections, 1, #rejections, #all_rejected + 1, all_rejected)
  end
  for i = #adapters, 1, -1 do
    if method == "take" and not adapters[i].target then table.remove(adapters, i) end
  end
  return adapters, all_rejected, true
end

local function any_has_key(adapters)
  for _, adapter in ipairs(adapters) do
    for _, column in ipairs(adapter.target.columns) do
      if column.key then return true end
    end
  end
  return false
end

--- For a dry run: returns the rows of a batch that would be rejected. Changes nothing.
---@param batch any
---@return { row: integer, reason: string }[]?
---@return string? message
---@return string? code
function Tables:would(batch)
  local adapters, rejected, code = call_adapters(self, "would", batch)
  if not adapters then return nil, rejected, code end
  return rejected
end

local function find_cascade_targets(self, source)
  local table_name <const>, message, code = destination_table(self, source)
  if not table_name then return self:blame(source, message, code) end
  local adapter <const> = adapter_for(self, table_name)
  local ok <const>, err, err_code = adapter:load()
  if not ok then return self:blame(source, err, err_code) end
  return adapter, self.shadows and self.shadows:targets_of(adapter) or { adapter.target }
end

--- Divides a batch into groups, one per statement. Also returns the rows that their tables reject.
---@param batch any
---@param order myco.workflow.tables.order?
---@return myco.workflow.tables.groups?
---@return any rejected the rejected rows, or an error message
---@return string? code
---@return boolean? is_missing The failure is that a table does not exist.
function Tables:take(batch, order)
  local in_order <const> = order and order ~= "reinserted"
  local adapters, rejected, has_changes, is_missing = call_adapters(self, "take", batch, order)
  if not adapters then return nil, rejected, has_changes, is_missing end
  -- Pause the workflow on a failed change record, or a later key change or truncate could be applied before it.
  local stops_at_failure = has_changes and (any_has_key(adapters) or self.at and self.at.pauses_tables)
    or positions.waits(self.options, any_has_key(adapters))
  local groups = { waits = stops_at_failure, has_changes = has_changes, in_order = in_order or false }
  for _, adapter in ipairs(adapters) do
    local table_groups <const>, problem, problem_code = replica_table.groups_of(self, adapter, batch, has_changes)
    if table_groups == false then return self:take(batch, order) end
    if not table_groups then return self:blame(adapter.source, problem, problem_code) end
    if has_changes and self.shadows then
      local ok <const>, message, code = self.shadows:redirect(adapter, table_groups)
      if not ok then return self:blame(adapter.source, message, code) end
    end
    for _, group in ipairs(table_groups) do
      group.part, group.number = group.part or adapter, #groups
      groups[#groups + 1] = group
      -- Without a key, an update is a delete and an insert. Pause on failure, as skipping one would commit half of it.
      if group.what == "delete" then groups.waits = true end
    end
  end
  if has_changes and #groups > 1 then group_order.sort(groups, adapters, in_order) end
  if not (has_changes and self.cascades[1]) then return groups, rejected end
  local ok <const>, message, code = sql_cascade.insert_into(groups, self.cascades, self.engine,
    function(source) return find_cascade_targets(self, source) end)
  if not ok then return nil, message, code end
  return groups, rejected
end

local function reset_adapter(adapter)
  if adapter.rows then adapter.rows:sent() end
  adapter.target = nil
end

--- Drops the cached table descriptions, which may be stale, and all unsent rows, which a retry builds again.
function Tables:forget()
  if self.plain_adapter then reset_adapter(self.plain_adapter) end
  for _, adapter in pairs(self.adapters) do reset_adapter(adapter) end
end

Tables.look = Tables.load -- An alias from earlier releases, which third-party connectors may still use.

return M
