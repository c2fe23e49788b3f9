-- Looks up database rows by a key column. Keys arrive as strings, so some may be invalid for the column's type, and
-- their rows may be too large to hold in memory together. If the server rejects a query or truncates its result, the
-- keys are queried again in halves, down to single keys.

local lookup_cache <const> = require "mycorrizal.connector.lookup_cache"
local sql_source <const> = require "mycorrizal.connector.sql_source"
local task <const> = require "mycorrizal.task"
local typed_json <const> = require "mycorrizal.connector.typed_json"

local M <const> = {}

--- The maximum size of the rows of one query, in bytes.
M.SIZE = 8 << 20

--- The columns that a lookup needs. open() receives this in addition to the options.
---@class myco.sql_lookup.spec
---@field key string the key column
---@field fields string[]? the fields that are used; nil for all fields

---@class myco.sql_lookup.database
---@field connect fun(): true?, string?, string?
---@field read fun(keys: string[]): any, boolean|string|nil, string? Returns the rows of these keys as a batch, and
--- whether the result was truncated. Fails with EINVAL if the server rejects the keys.
---@field close fun()

---@class myco.sql_lookup
---@field private database myco.sql_lookup.database
---@field private key string
---@field private log fun(level: string, message: string)
---@field private is_busy boolean? True while a query is running. A database session runs only one query at a time.
---@field private waiters fun()[]
---@field private has_warned boolean?

--- Returns the set of columns that a lookup must read.
---@param existing string[]
---@param lookup_spec myco.sql_lookup.spec
---@return table<string, true>?
---@return string? message
---@return string? code
function M.columns(existing, lookup_spec)
  local ok, message, code = sql_source.check_columns(existing, { lookup_spec.key })
  if not ok then return nil, message, code end
  local selected_columns = { [lookup_spec.key] = true }
  for _, name in ipairs(existing) do
    for _, field in ipairs(lookup_spec.fields or { name }) do -- The field `address.city` is in the column `address`.
      if field == name or field:sub(1, #name + 1) == name .. "." then selected_columns[name] = true end
    end
  end
  return selected_columns
end

--- Opens a lookup, and returns the handle for find() and close().
---@param database myco.sql_lookup.database
---@param lookup_spec myco.sql_lookup.spec
---@param context table
---@return myco.sql_lookup?
---@return string? message
---@return string? code
function M.open(database, lookup_spec, context)
  local ok, message, code = database.connect()
  if not ok then
    database.close()
    return nil, message, code
  end
  return { database = database, key = lookup_spec.key, log = context.log, waiters = {} }
end

-- Waits until the session is free, and locks it. Closing the returned value releases the lock.
local function lock_session(self)
  while self.is_busy do
    task.await(function(callback)
      self.waiters[#self.waiters + 1] = callback
      return true
    end)
  end
  self.is_busy = true
  return setmetatable({}, { __close = function()
    local waiters <const> = self.waiters
    self.is_busy, self.waiters = false, {}
    for _, wake in ipairs(waiters) do wake() end
  end })
end

local function index_rows_by_key(self, batch, records)
  local lines <const> = typed_json.by_row(batch)
  local keys <const> = batch:column(self.key)
  for row, key in pairs(keys) do
    if key then records[key] = lines[row] end
  end
  -- Also index each row by the shortest form of its key, because a decimal column returns 7.00 for the key 7.
  for row, number in pairs(lookup_cache.shortest_numbers(batch, self.key, keys)) do
    records[number] = records[number] or lines[row]
  end
  return true
end

-- Skips a key that no row can have, such as text for a numeric column. Only the first such key is logged.
local function skip_invalid_key(self, key, message)
  if not self.has_warned then
    self.log("warn", ("cannot look up the key '%s': %s. Further errors of this kind are not logged")
      :format(key, message))
  end
  self.has_warned = true
  return true
end

local function query_keys(self, keys, records)
  local batch, is_truncated, code = self.database.read(keys)
  if not batch and code ~= "EINVAL" then return nil, is_truncated, code end
  local is_single_key <const> = #keys == 1
  if batch and (is_single_key or not is_truncated) then return index_rows_by_key(self, batch, records) end
  if is_single_key then return skip_invalid_key(self, keys[1], is_truncated) end
  local half_count <const> = #keys // 2
  local ok, message, err_code = query_keys(self, table.move(keys, 1, half_count, 1, {}), records)
  if not ok then return nil, message, err_code end
  return query_keys(self, table.move(keys, half_count + 1, #keys, 1, {}), records)
end

--- Returns the record of each key as JSON. If several rows have the same key, one of them is returned.
---@param self myco.sql_lookup
---@param keys string[]
---@return table<string, string>?
---@return string? message
---@return string? code
function M.find(self, keys)
  local _ <close>, records = lock_session(self), {}
  local ok, message, code = self.database.connect()
  if ok then ok, message, code = query_keys(self, keys, records) end
  if not ok then return nil, message, code end
  return records
end

---@param self myco.sql_lookup
function M.close(self) self.database.close() end

return M
