-- Looks up records by key, with a cache. A connector that can find single keys is queried for them, and the results are
-- cached for a while. Any other source is loaded completely, and is reloaded when the data has expired.
--
--     connector.lookup = { options =, open(options, context, wanted), find(handle, keys), close(handle) }
--
-- `wanted` names the key and the fields; see sql_lookup.lua, which implements most of this for databases. find()
-- returns records as JSON, by key. A caller that needs a key that is already being queried waits for that query.

local loop <const> = require "mycorrizal.io.loop"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local typed_json <const> = require "mycorrizal.connector.typed_json"

local M <const> = {}

local KEYS_PER_QUERY <const> = 1000
local ENTRY_OVERHEAD_BYTES <const> = 100 -- the memory that an entry takes in addition to its key and its record

---@class myco.workflow.lookup.options
---@field key string the field of the looked-up records that holds the key
---@field fields string[]? the fields that are used; nil for all fields
---@field fresh number how long a result stays valid, in seconds
---@field memory integer the memory limit in bytes
---@field shape myco.record.steps? the transforms that are applied to the records that are found

---@class myco.workflow.lookup
---@field private side myco.workflow.side the connector's source or lookup implementation, which provides the records
---@field private kind string the connector's name, for messages
---@field private side_options table the options of the connector
---@field private context table
---@field private options myco.workflow.lookup.options
---@field private handle any the handle of a connector that can find single keys
---@field private new_entries table<string, { line: string|false, expires_ms: number }> the newest entries, by key
---@field private old_entries table<string, { line: string|false, expires_ms: number }> older entries, evicted next
---@field private new_bytes integer the memory that the newest entries take
---@field private in_flight table<string, myco.task> the task that is querying each key
---@field private all_records table<string, string>? all records by key, if the source is loaded completely
---@field private expires_ms number when the source must be reloaded
---@field private reload_task myco.task? the task that is reloading the source
local LookupCache <const> = {}
LookupCache.__index = LookupCache

--- Maps each row whose numeric key is not in canonical form to that form, such as "7" for the key 7.0.
---@param batch myco.record.batch
---@param field string
---@param keys table<integer, string|false> The text of the field in the rows to examine.
---@return table<integer, string>
function M.shortest_numbers(batch, field, keys)
  local canonical_keys, values = {}, nil
  for row, key in pairs(keys) do
    if key and key:find "^%-?%d+[.eE]" then
      values = values or batch:column(field, true)
      local canonical_key <const> = values[row] == key and record.canonical(key)
      if canonical_key and canonical_key ~= key then canonical_keys[row] = canonical_key end
    end
  end
  return canonical_keys
end

local function cache_result(self, key, line)
  local entry_bytes = #key + #(line or "") + ENTRY_OVERHEAD_BYTES
  if self.new_bytes + entry_bytes > self.options.memory // 2 then
    self.old_entries, self.new_entries, self.new_bytes = self.new_entries, {}, 0
  end
  self.new_entries[key] = { line = line, expires_ms = loop.now_ms() + self.options.fresh * 1000 }
  self.new_bytes = self.new_bytes + entry_bytes
end

local function get_cached(self, key)
  local entry = self.new_entries[key] or self.old_entries[key]
  return entry and entry.expires_ms > loop.now_ms() and entry or nil
end

-- Runs the transforms in `options.shape` on a map from keys to JSON records, and returns the transformed map.
local function apply_transforms(self, lines)
  if not self.options.shape then return lines end
  local engine, keys, line_list = self.context.engine, {}, {}
  for key, line in pairs(lines) do keys[#keys + 1], line_list[#line_list + 1] = key, line end
  if not keys[1] then return lines end
  local batch = engine:batch()
  assert(batch:fill(table.concat(line_list, "\n") .. "\n"))
  assert(assert(engine:parser "jsonl"):parse(batch, true))
  batch:restore_types()
  self.options.shape:run(batch)
  local results_by_key, transformed_lines = {}, typed_json.by_row(batch)
  for row, key in ipairs(keys) do results_by_key[key] = transformed_lines[row] end
  return results_by_key
end

local function query_keys(self, keys)
  local lines, message, code = self.side.find(self.handle, keys)
  if not lines then return nil, message, code end
  lines = apply_transforms(self, lines)
  local lines_by_key = {}
  for _, key in ipairs(keys) do
    lines_by_key[key] = lines[key] or false
    cache_result(self, key, lines_by_key[key])
  end
  return lines_by_key
end

local function start_query(self, keys, queries)
  local query = task.spawn(query_keys, self, keys)
  queries[#queries + 1] = query
  for _, key in ipairs(keys) do self.in_flight[key] = query end
end

local function find_by_query(self, key_set)
  local lines_by_key, uncached, queries, is_awaited = {}, {}, {}, {}
  for key in pairs(key_set) do
    local entry, query = get_cached(self, key), self.in_flight[key]
    if entry then
      lines_by_key[key] = entry.line
    elseif not query then
      uncached[#uncached + 1] = key
    elseif not is_awaited[query] then
      is_awaited[query], queries[#queries + 1] = true, query
    end
  end
  for first = 1, #uncached, KEYS_PER_QUERY do
    start_query(self, table.move(uncached, first, math.min(first + KEYS_PER_QUERY - 1, #uncached), 1, {}), queries)
  end
  local message, code
  for _, query in ipairs(queries) do
    local query_results, err, err_code = query:join()
    message, code = message or not query_results and err, code or not query_results and err_code
    for key, line in pairs(query_results or {}) do
      if key_set[key] then lines_by_key[key] = line end
    end
  end
  for _, key in ipairs(uncached) do self.in_flight[key] = nil end
  if message then return nil, message, code end
  return lines_by_key
end

-- Caches a batch's records, and returns `size` plus their size. Fails if that exceeds the memory limit.
local function add_records_to_cache(self, records, batch, size)
  local keys = batch:column(self.options.key)
  local canonical_keys <const> = M.shortest_numbers(batch, self.options.key, keys)
  if self.options.shape then self.options.shape:run(batch) end
  local lines = typed_json.by_row(batch)
  for row, key in pairs(keys) do
    local line = lines[row]
    if key and line then
      local old_record <const> = records[key]
      size = size + #key + #line + ENTRY_OVERHEAD_BYTES
      records[key] = line
      local canonical_key <const> = canonical_keys[row]
      if canonical_key and (not records[canonical_key] or records[canonical_key] == old_record) then
        records[canonical_key], size = line, size + #canonical_key + ENTRY_OVERHEAD_BYTES
      end
    end
  end
  if size <= self.options.memory then return size end
  local message_format = "%s has more than %sB of records: increase the `memory` option, or look the records up in a "
    .. "database or a septum (key-value bucket)"
  return nil, message_format:format(self.kind, text.show_count(self.options.memory, 1024)), "EINVAL"
end

local function load_all_records(self)
  local handle, message, code = self.side.open(self.side_options, self.context)
  if not handle then return nil, message, code end
  local _ <close> = setmetatable({}, { __close = function() return self.side.close and self.side.close(handle) end })
  local records, size = {}, 0
  while true do
    local batch
    batch, message, code = self.side.read(handle)
    if not batch and message then return nil, message, code end
    if not batch then break end
    size, message, code = add_records_to_cache(self, records, batch, size)
    if not size then return nil, message, code end
  end
  if next(records) == nil then
    return nil, ("%s has no records with a field '%s'"):format(self.kind, self.options.key), "ENOTFOUND"
  end
  self.all_records, self.expires_ms = records, loop.now_ms() + self.options.fresh * 1000
  return true
end

-- Reloads the source in the background. The old records stay in use until the reload succeeds.
local function start_reload(self)
  self.reload_task = task.start(function()
    local ok, message = load_all_records(self)
    if not ok then
      self.context.log("warn", ("%s; continuing with the lookup records that are already loaded"):format(message))
      self.expires_ms = loop.now_ms() + self.options.fresh * 1000
    end
    self.reload_task = nil
  end)
end

local function find_in_preloaded_records(self, key_set)
  if loop.now_ms() >= self.expires_ms and not self.reload_task then start_reload(self) end
  local lines_by_key = {}
  for key in pairs(key_set) do lines_by_key[key] = self.all_records[key] or false end
  return lines_by_key
end

--- Returns the record of each key as JSON with types (typed_json.lua), or false for a key that has no record.
---@param key_set table<string, any> the set of keys
---@return table<string, string|false>?
---@return string? message
---@return string? code
function LookupCache:find(key_set)
  if self.handle then return find_by_query(self, key_set) end
  return find_in_preloaded_records(self, key_set)
end

function LookupCache:close()
  if self.reload_task then self.reload_task:cancel() end
  if self.handle and self.side.close then self.side.close(self.handle) end
end

--- Opens a lookup. A source that cannot find single keys is loaded completely before this function returns.
---@param from myco.workflow.nested_source the connector, as the workflow's definition names it
---@param context table the step's context
---@param options myco.workflow.lookup.options
---@return myco.workflow.lookup?
---@return string? message
---@return string? code
function M.open(from, context, options)
  local inner_context <const> =
    setmetatable({ once = true, dry = true, positions = {}, stops = {} }, { __index = context })
  local self = setmetatable({
    side = from.side, kind = from.kind, side_options = from.options, context = inner_context, options = options,
    new_entries = {}, old_entries = {}, new_bytes = 0, in_flight = {}, expires_ms = 0,
  }, LookupCache)
  local ok, message, code
  if from.side.find then
    self.handle, message, code =
      from.side.open(from.options, inner_context, { key = options.key, fields = options.fields })
    ok = self.handle
  else
    ok, message, code = load_all_records(self)
  end
  if not ok then return nil, message, code end
  return self
end

return M
