-- Finds the columns of a destination table that hold bytes as base64, so that each column keeps one encoding. Version
-- 0.2.0 turned bytes into base64 strings on some routes. No stored state says which columns it has filled in that way,
-- so their values decide, when a column first receives bytes in a run.

local base64 <const> = require "mycorrizal.util.base64"
local described_table <const> = require "mycorrizal.connector.described_table"
local find_named <const> = require "mycorrizal.connector.find_named"

local M <const> = {}

local SAMPLE_ROWS <const>, SAMPLE_BYTES <const> = 100, 1024
local ENCODED_BYTES <const> = { exec = true, enrich = true, aggregate = true, stream = true, septum = true }
local IS_TEXT <const>, IS_BINARY <const> = { text = true, long = true }, { bytes = true, blob = true }

-- Returns whether bytes that leave `step` arrived at the destination as base64 in version 0.2.0.
local function arrived_encoded(step, destination, is_encoded)
  if step.name == destination then return is_encoded end
  is_encoded = is_encoded or ENCODED_BYTES[step.kind] or step.side and step.side.listens
  for _, successor in ipairs(step.next) do
    if arrived_encoded(successor, destination, is_encoded) then return true end
  end
  return false
end

-- Returns the beginnings of a column's first values, or of those with the highest keys. SQLite stores raw bytes as
-- blobs, so "?" stands for each of those.
local function read_samples(handle, target, column, wants_last)
  local session <const>, engine <const> = handle.session, handle.driver.name
  local quote <const>, order <const> = handle.driver.shadows.quote_name, {}
  for _, other in ipairs(wants_last and target.columns or {}) do
    order[#order + 1] = other.key and quote(session, other.name) .. " desc" or nil
  end
  local name <const> = quote(session, column.name)
  local value_sql = ("substr(%s, 1, %d)"):format(name, SAMPLE_BYTES)
  if engine == "sqlite" then
    value_sql = ("case typeof(%s) when 'text' then %s else '?' end"):format(name, value_sql)
  end
  local rows <const>, message, code = session:query(("select %s from %s where length(%s) > 0%s limit %d"):format(
    value_sql, target.sql or quote(session, target.table), name,
    order[1] and " order by " .. table.concat(order, ", ") or "", SAMPLE_ROWS))
  if not rows then return nil, message, code end
  local samples <const> = {}
  for i, row in ipairs(rows) do
    local digits <const> = engine == "postgres" and column.kind == "bytes" and row[1]:sub(3)
    samples[i] = digits and digits:gsub("..", function(byte) return string.char(tonumber(byte, 16)) end) or row[1]
  end
  return samples
end

-- Returns the decoded values if all of them are base64, and otherwise nil.
local function decode_all(values)
  local decoded <const> = {}
  for index, value in pairs(values) do
    decoded[index] = value and base64.decode(value) or nil
    if value and (not decoded[index] or base64.encode(decoded[index]) ~= value) then return nil end
  end
  return decoded
end

-- Returns whether values that look like base64 are encoded. Raw bytes can look the same, as hexadecimal digests do.
local function are_encoded(handle, column, samples, new_values)
  if handle.driver.name == "sqlite" then return true end
  if decode_all(new_values) and not decode_all(decode_all(samples)) then return false end
  return IS_TEXT[column.kind] or table.concat(samples):find "[=+/]" ~= nil
end

-- The adapter's description lacks the primary key if its records are appended.
local function read_last_samples(handle, adapter, column)
  local target <const>, message, code = handle.driver.targets.find(handle.session, adapter.options.table)
  if not target then return nil, message, code end
  return read_samples(handle, target, column, true)
end

-- Returns whether some values are evidently base64, and others are not. Version 0.3.0 added raw bytes to such columns.
local function are_mixed(values)
  for _, value in ipairs(decode_all(values) and {} or values) do
    local is_evident <const> = value:find "[=+/]" or #value >= 24 and value:find "%u" and value:find "%l"
    if is_evident and decode_all { value } then return true end
  end
  return false
end

local function holds_base64(handle, adapter, column, batch)
  local label <const> = ("column %s of table %s"):format(column.name, adapter.target.table)
  local samples <const>, message, code = read_samples(handle, adapter.target, column)
  if code == "EDENIED" then
    described_table.warn_once(adapter, ("cannot check whether %s holds base64, so it receives raw bytes: %s")
      :format(label, message))
    return false
  end
  if not samples then return nil, message, code end
  local looks_encoded <const> = samples[1] ~= nil and decode_all(samples) ~= nil
  local is_encoded <const> = looks_encoded and are_encoded(handle, column, samples, batch:column(column.name))
  if looks_encoded and #samples == SAMPLE_ROWS then
    local last_samples <const>, problem, err_code = read_last_samples(handle, adapter, column)
    if not last_samples then return nil, problem, err_code end
    table.move(last_samples, 1, #last_samples, #samples + 1, samples)
  end
  if are_mixed(samples) then
    described_table.warn_once(adapter, ("%s seems to hold both base64 and raw bytes, and receives %s. Convert the "
      .. 'base64 values, and declare its field as "bytes" in `schema`')
      :format(label, is_encoded and "base64" or "raw bytes"))
  elseif looks_encoded then
    described_table.warn_once(adapter, is_encoded
      and ("%s holds base64, so bytes are written to it as base64. To store raw bytes, convert the column, and declare "
        .. 'its field as "bytes" in `schema`'):format(label)
      or ("%s receives raw bytes. Its values look like base64: if they are encoded, convert them"):format(label))
  end
  return is_encoded
end

local function examine_columns(handle, adapter, batch)
  local is_base64 <const>, has_found = adapter.is_base64, false
  for _, column in ipairs(adapter.target.origin and {} or adapter.target.columns) do
    local types <const>, known <const> = {}, adapter.types and find_named(adapter.types.columns, column.name)
    local is_open <const> = is_base64[column.name] == nil and not (known and known.is_declared)
    if is_open and (IS_TEXT[column.kind] or IS_BINARY[column.kind]) then batch:column_types(column.name, types) end
    if types.bytes then
      local message, code
      is_base64[column.name], message, code = holds_base64(handle, adapter, column, batch)
      if message then return nil, message, code end
      has_found = has_found or is_base64[column.name]
    end
  end
  return has_found
end

-- Returns whether one value is in PostgreSQL's hex format, or all of them are base64.
local function may_be_encoded(values, is_hex_decoded)
  local is_base64 = nil
  for _, value in pairs(values) do
    if value and not is_hex_decoded and value:find "^\\x%x*$" then return true end
    if value and value ~= "" and is_base64 ~= false then is_base64 = base64.decode((value:gsub("\n", ""))) ~= nil end
  end
  return is_base64
end

--- Logs one warning for each binary column that receives text which looks like encoded bytes.
---@param adapter myco.table_adapter
---@param batch myco.record.batch
function M.warn_of_encoded_text(adapter, batch)
  for _, column in ipairs(adapter.target.origin and {} or adapter.target.columns) do
    local is_binary <const> = column.kind == "bytes" or column.kind == "blob" and (column.declared or ""):find "blob"
    local types <const> = is_binary and column.name ~= "" and not column.is_reported and {}
    local is_hex_decoded <const> = types and batch:column_types(column.name, types) and column.base == "bytea"
    if types and types.text and may_be_encoded(batch:column(column.name), is_hex_decoded) then
      column.is_reported = true
      described_table.warn_once(adapter, ("column %s of table %s is binary, but receives text that looks like base64 "
        .. "or hex, and stores it as it is. If the text is encoded, decode it in a Python step, or decode the stored "
        .. "values with SQL"):format(column.name, adapter.target.table))
    end
  end
end

--- Returns the function `find_base64` of a destination's table adapters, or nil if its bytes were never encoded.
---@param handle myco.sql_writer.handle
---@return (fun(adapter: myco.table_adapter, batch: myco.record.batch): boolean?, string?, string?)?
function M.finder(handle)
  local context <const> = handle.context
  for _, source in ipairs(context.linked and context.linked() or {}) do
    if arrived_encoded(source, context.step) then return function(...) return examine_columns(handle, ...) end end
  end
  return nil
end

return M
