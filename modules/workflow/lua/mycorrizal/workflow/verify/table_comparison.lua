-- Compares one source table with its destination table. Both are read in chunks, each in its own order.

local casts <const> = require "mycorrizal.connector.casts"
local failure <const> = require "mycorrizal.workflow.verify.failure"
local recheck <const> = require "mycorrizal.workflow.verify.recheck"
local record <const> = require "mycorrizal.record" --[[@as any]] -- comparison() is not part of the public API.
local text <const> = require "mycorrizal.text"

local M <const> = {}

local DEFAULT_MEMORY <const> = 32 << 20 -- The memory limit for the keys of rows that only one side has returned so far.
local ROWS_PER_RECHECK <const> = 20000
local MISMATCH_EXAMPLES_MAX <const>, SHOWN_BYTES <const> = 5, 40

-- How the values of a source column are compared. All other kinds are compared as text.
local HASH_KINDS <const> = {
  number = "number", bits = "number", float32 = "float64", float64 = "float64", boolean = "boolean", padded = "padded",
  moment = "moment", time = "time", json = "json",
}
local IS_TEXT <const> = { text = true, padded = true }
local LOOKUP_KEY_KINDS <const> = { number = true, text = true, padded = true, uuid = true, bytes = true, moment = true }

---@class myco.verify.table
---@field name string As in the field _table.
---@field from string The SQL that follows FROM.
---@field filter string? An SQL condition for the rows that are replicated.
---@field columns string[]
---@field kinds string[]? For SQLite, whose reader knows no types: the kind of each column.
---@field keys string[]
---@field description myco.table_schema?
---@field problem string? Why the source cannot read the table.

--- What open() in a connector's verify_reader.lua returns.
---@class myco.verify.reader
---@field batch any Receives the rows. Their first fields are the wanted columns, in order.
---@field kinds string[] The kind of each column: a key of HASH_KINDS or LOOKUP_KINDS, "computed", "untyped" or
--- "other".
---@field names string[] The quoted name of each column.
---@field scan fun(self: any): (fun(): integer|false|nil, any) The function reads the next chunk and returns its number
--- of rows. It returns false after the last chunk, and nil and a message after an error.
---@field find fun(self: any, condition: string): integer?, string? Reads the rows that match.
---@field equals fun(self: any, column: integer, value: myco.verify.value): string? Returns a condition that matches at
--- least this value, or nil if there is none.

---@class myco.verify.differences
---@field rows integer The number of rows that were read from the source.
---@field missing integer
---@field extra integer
---@field changed integer
---@field changing integer Rows that changed so often that only their stable values were compared.
---@field is_partial boolean? More rows may differ.
---@field examples { problem: string, key: string, columns: string[]? }[]

local function format_value(value)
  if value.type == "null" then return "NULL" end
  local shown_text = value.text:sub(1, SHOWN_BYTES)
  if value.type == "bytes" then
    shown_text = "0x" .. text.to_hex(shown_text)
  else
    local _, invalid_at = utf8.len(shown_text)
    shown_text = invalid_at and shown_text:sub(1, invalid_at - 1) or shown_text
  end
  shown_text = #value.text > SHOWN_BYTES and shown_text .. "…" or shown_text
  return value.type == "text" and ("'%s'"):format(shown_text) or shown_text
end

local function describe_suspect(source_table, suspect)
  local names <const>, parts <const> = source_table.keys[1] and source_table.keys or source_table.columns, {}
  for i, value in ipairs(suspect) do parts[i] = ("%s = %s"):format(names[i], format_value(value)) end
  if #suspect < #names then parts[#parts + 1] = "…" end
  local example <const> = { problem = suspect.problem, key = table.concat(parts, ", "), columns = suspect.columns }
  for i, column in ipairs(example.columns or {}) do example.columns[i] = source_table.columns[column] end
  return example
end

-- Feeds both tables to the comparison, in step, so that few unmatched keys pile up. Returns the source's row count.
local function scan_tables(pair)
  local source <const> = { reader = pair.source, next_chunk = pair.source:scan(), rows = 0 }
  local destination <const> = { reader = pair.destination, next_chunk = pair.destination:scan(), rows = 0 }
  while not (source.is_done and destination.is_done) do
    local lagging_side <const> = not source.is_done and (destination.is_done or source.rows <= destination.rows)
      and source
      or destination
    local row_count <const> = failure.check(lagging_side.next_chunk())
    if row_count then pair.comparison:add(lagging_side.reader.batch, lagging_side == source) end
    lagging_side.rows, lagging_side.is_done = lagging_side.rows + (row_count or 0), not row_count
  end
  return source.rows
end

local function hash_kind_of(source_kind, destination_kind, has_casts)
  if source_kind == "untyped" then return HASH_KINDS[destination_kind] or "text" end
  -- A step's result has the type of its column. A column of SQLite has none, and stores a boolean as a number.
  if source_kind == "computed" then
    return destination_kind == "other" and "number" or destination_kind == "float32" and "float32"
      or HASH_KINDS[destination_kind] or "text"
  end
  -- A float column that became text in the destination still holds old float32 values, so compare it as float32.
  local holds_float32 <const> = destination_kind == "float32" or destination_kind == "text"
  if source_kind == "float32" and holds_float32 then return "float32" end
  if IS_TEXT[source_kind] and destination_kind == "uuid" then return "uuid" end
  local is_parsed <const> = has_casts and IS_TEXT[source_kind] and not IS_TEXT[destination_kind]
  return is_parsed and HASH_KINDS[destination_kind] or HASH_KINDS[source_kind] or "text"
end

local function new_table_pair(source_table, source, destination, options)
  local hash_kinds, column_numbers, keys, is_converted = { ignores_nul = {} }, {}, {}, {}
  for i, name in ipairs(source_table.columns) do
    local kind <const>, destination_kind <const> = source.kinds[i], destination.kinds[i]
    hash_kinds[i] = kind == "number" and casts.is_microseconds(options.casts, source_table.name, name)
      and "microseconds" or hash_kind_of(kind, destination_kind, options.casts)
    hash_kinds.ignores_nul[i] = options.nul == "remove" and (IS_TEXT[destination_kind] or destination_kind == "json")
      or nil
    column_numbers[name] = i
    is_converted[i] = hash_kinds[i] ~= (HASH_KINDS[kind] or "text") or hash_kinds.ignores_nul[i]
  end
  local can_look_up = source_table.keys[1] ~= nil
  for i, name in ipairs(source_table.keys) do
    keys[i] = failure.check(column_numbers[name], ("the key column %s is not replicated"):format(name))
    can_look_up = can_look_up and LOOKUP_KEY_KINDS[source.kinds[keys[i]]] and not is_converted[keys[i]] or false
  end
  return {
    comparison = record.comparison(hash_kinds, keys, options.memory or DEFAULT_MEMORY), source = source,
    destination = destination, keys = keys, can_look_up = can_look_up,
  }
end

--- Compares a table and returns its differences. It must run inside failure.catch().
---@param source_table myco.verify.table
---@param source myco.verify.reader
---@param destination myco.verify.reader
---@param options { catch_up: function?, memory: integer?, casts: table?, nul: string? } See myco.verify.recheck, and
--- the options of the destination.
---@return myco.verify.differences
function M.compare(source_table, source, destination, options)
  local pair <const> = new_table_pair(source_table, source, destination, options)
  local comparison <const> = pair.comparison
  local _ <close> = setmetatable({}, { __close = function() comparison:close() end })
  pair.catch_up = options.catch_up
  local result <const> = { rows = scan_tables(pair), missing = 0, extra = 0, changed = 0, changing = 0, examples = {} }
  while true do
    local suspect_rows <const> = comparison:take(ROWS_PER_RECHECK)
    if not suspect_rows[1] and not comparison:next_pass() then break end
    if result.missing + result.extra + result.changed >= ROWS_PER_RECHECK // 2 then
      result.is_partial = true
      break
    elseif suspect_rows[1] then
      local differing_rows <const>, changing_count = recheck.confirm_differences(pair, suspect_rows)
      result.changing = result.changing + changing_count
      for _, suspect in ipairs(differing_rows) do
        result[suspect.problem] = result[suspect.problem] + suspect.rows
        if #result.examples < MISMATCH_EXAMPLES_MAX then
          table.insert(result.examples, describe_suspect(source_table, suspect))
        end
      end
    else
      scan_tables(pair)
    end
  end
  table.sort(result.examples, function(a, b) return a.key < b.key end)
  return result
end

return M
