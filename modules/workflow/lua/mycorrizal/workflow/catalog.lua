-- Loads the declarations in modules/connectors and modules/transforms.

local connector_contract <const> = require "mycorrizal.workflow.connector_contract"
local loader <const> = require "mycorrizal.modules.loader"
local source_buffer <const> = require "mycorrizal.workflow.engine.source_buffer"

local M <const> = {}

---@class myco.workflow.option
---@field type "string"|"number"|"integer"|"boolean"|"list"|"table"|"duration"|"size"|"function"|"any"
---@field doc string
---@field default any
---@field required boolean?
---@field essential boolean? Optional, but most steps need it, so forms show it with the required options.
---@field secret boolean?
---@field address boolean? The option says where to connect or how to log in, so it belongs in a named connection.
---@field is_zone boolean? The value must be a known time zone.
---@field is_source boolean? The value is a table that declares a source. See definition/nested_source.lua.
---@field choices string[]?
---@field min number?
---@field max number?

---@class myco.workflow.side The source side or the destination side of a connector.
---@field options table<string, myco.workflow.option>
---@field open fun(options: table, context: table, wanted: table?): any, string?, string?
--- For `wanted`, see connector/lookup_cache.lua.
---@field close fun(handle: any)?
---@field is_inside boolean? True if the connector accesses only this cluster's own streams or septa.
---@field connection string? The name of another connector whose named connections this connector uses.
---@field listen fun(options: table, context: table): any, string?, string? Replaces open() and read() in a source
--- that accepts data from senders. See engine/source_buffer.lua.
---@field listens boolean? Set for a source with listen(). Its input is buffered on the node.
---@field ahead fun(options: table, context: table): any, string?, string? Called before the destinations are opened.
--- open() receives the result as `context.ahead`, and the result is closed like a handle.
---@field tells_changes boolean? The source's records are database changes (CDC).
---@field completes_updates boolean? An update has each value for which context.needs_value(field) is true, unless the
--- row is gone from the source. Such an update has `_copying`.
---@field replaces (fun(handle: any, part: string): "insert"|"copy"|nil)? Returns the operation whose records in the
--- last batch may replace earlier rows, as updates do.
---@field check (fun(step: myco.workflow.step): string?, string?)? Returns an option that does not suit this step's
--- input, and the reason.
---@field outbox string? On a daemon: the cluster's stream or septum to which this destination's buffer is forwarded.
---@field near "machine"|"program"|nil Set if the data is local to one machine or, for a source, to the host program.
---@field batch string|integer? How much input the runner collects for one write.
---@field remembers boolean? The source saves extra state with context.remember(state); open() gets it as context.place.
---@field read fun(handle: any): any, string?, any
---@field at_hand (fun(handle: any): any, string?, any)? Like read(), but returns nil instead of waiting for input.
---@field find (fun(handle: any, keys: string[]): table<string, string>?, string?, string?)? Only in a `lookup` side.
--- See connector/lookup_cache.lua.
---@field settled fun(handle: any, part: string, to: table)? Tells the source that all destinations have reached `to`.
---@field gone (fun(handle: any): string[])? Returns the partitions that are gone, whose positions can be deleted.
---@field since (fun(options: table, context: table, time_ms: integer): table<string, table>?, string?, string?)?
--- Returns the positions from which to read all input since `time_ms`. Used if no checkpoint is stored for that time.
---@field forgets string? Set for a source that does not retain its input. It explains why the source cannot be rewound.
---@field waits_for (fun(handle: any): string?)? Describes missing input, as in "a file that matches *.csv".
---@field schemas (fun(handle: any): table<string, table>?)? See connector/table_schema.lua.
---@field copies (fun(handle: any): myco.workflow.copy[])? The unfinished table copies, the current one first.
---@field inspect (fun(options: table, context: table): myco.verify.source?, string?)? See verify/databases.lua.
---@field inspect_rows function? Replaces `inspect` in a source that `verify` supports, but `finish` does not.
---@field copy_states (fun(handle: any): table<string, myco.copy_state>?)? See connector/shadow_tables.lua.
---@field splits_transaction (fun(handle: any): boolean)? Whether the last batch ends inside a source transaction.
---@field resyncs boolean? Whether open() schedules new copies of the tables in `context.resync`.
---@field lag fun(handle: any): number?
---@field backlog (fun(handle: any): string[]?)? Returns the parts with unread records, or nil if some are not known.
---@field has_more (fun(handle: any): boolean?)? The input has ended, but the destination needs another flush().
---@field leaves (fun(handle: any): string?)? Says what the source leaves behind externally, and how to remove it.
---@field buffer fun(handle: any): { used: integer, limit: integer, lost: integer } Only in engine/source_buffer.lua.
--- In the result of buffer(), `used` and `limit` are in bytes, and `lost` is a number of records.
---@field place fun(handle: any, part: string): string? Returns a readable name for the partition that was read last.
---@field before fun(a: table, b: table): boolean Returns true if position `a` precedes position `b`.
---@field positions fun(handle: any): table<string, table>?
---@field forget (fun(handle: any, parts: string[]): true?, string?, string?)? Deletes positions() of these partitions.
---@field would (fun(options: table, context: table, batch: any): table?, string?)? Dry run: returns the rejected rows.
---@field unchecked string? What a dry run cannot check. It completes the sentence "the dry run does not check …".
---@field write fun(handle: any, batch: any, at: table): any, any, any
---@field flush fun(handle: any, is_end: boolean?): any, table|string|nil, string? The second result maps partitions to
--- the positions from which records are not durable yet, and must be delivered again after a restart.
---@field returns boolean? True if opening with an earlier state from flush() undoes all later writes. Without that, a
--- destination receives duplicates of the records that are sent again after a restart.
---@field stops fun(handle: any): table<string, table>? Returns the positions at which batches must end after a restart.
---@field reached fun(handle: any): table<string, table>? How far output is durable, if beyond the stored positions.
---@field due fun(handle: any): boolean? Returns true if flush() has work to do although nothing was written.
---@field urgent (fun(handle: any): boolean)? Whether the position must be stored now, before the usual interval ends.
---@field into (fun(options: table): string)? Returns the cluster resource that is written, such as "streams/orders".
---@field address (fun(options: table, fields: table): string?, string?)? Returns subject and key, or nil and an error.
---@field stored fun(handle: any, place: table): any, string?, string? Called once the state from flush() is stored.

---@class myco.workflow.connector
---@field name string
---@field doc string
---@field native string? The native module that the connector loads, such as "kafka".
---@field source myco.workflow.side?
---@field destination myco.workflow.side?
---@field lookup myco.workflow.side?

---@class myco.workflow.transform A transform's declaration. It runs in C unless it has `open` or `gathers`.
---@field name string
---@field doc string
---@field options table<string, myco.workflow.option>
---@field examples table[]?
---@field reaches boolean? True if the transform accesses external resources, which the node's owner must allow.
---@field open (fun(options: table, context: table): any, string?, string?)? See engine/external_step.lua.
---@field pass (fun(handle: any, batch: myco.record.batch): true?, string?, string?)?
---@field new_rows (fun(handle: any): table<integer, integer>?)?
---@field split_lines (fun(handle: any): string[]?)?
---@field finish (fun(handle: any): true?, string?, string?)? Called before close(); it can still report an error.
---@field check (fun(options: table): string?)? Returns an error message if the options are invalid.
---@field gathers myco.workflow.aggregator? Replaces open() and pass(). See engine/aggregating_step.lua.
---@field close fun(handle: any)?

local connectors, transforms = {}, {}

local function load_declaration_once(cache, group, name, find_problem)
  if cache[name] == nil then
    local declaration, message = loader.declaration(group, name)
    if message then error(message, 0) end
    local problem <const> = declaration and find_problem and find_problem(declaration)
    if problem then error(("module %s.%s: %s"):format(group, name, problem), 0) end
    cache[name] = declaration or false
  end
  return cache[name] or nil
end

--- Returns the connector with this name, or nil. Raises an error if the connector exists but cannot be loaded.
---@param name string
---@return myco.workflow.connector?
function M.connector(name)
  local connector = load_declaration_once(connectors, "connectors", name, connector_contract.declaration_problem)
  if connector and not connector.sides then
    if connector.kind == "source" or connector.kind == "destination" then connector[connector.kind] = connector end
    if connector.source and connector.source.listen then
      connector.source = source_buffer.wrap_source(connector.source)
    end
    if connector.source then connector_contract.wrap_reads_with_checks(connector.source) end
    connector.sides = true -- Last, so that the steps are repeated if a request was aborted between them.
  end
  return connector
end

---@param name string
---@return myco.workflow.transform?
function M.find_transform(name)
  return load_declaration_once(transforms, "transforms", name)
end

--- Returns the sorted names of all connectors and of all transforms.
---@return string[] connectors
---@return string[] transforms
function M.list_installed_names()
  return loader.in_group("connectors"), loader.in_group("transforms")
end

return M
