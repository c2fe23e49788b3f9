-- Writes each record to a septum under its key. Writing a batch again is idempotent.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"
local outbox <const> = require "mycorrizal.connector.outbox"
local positions <const> = require "mycorrizal.connector.positions"
local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local stored_records <const> = require "mycorrizal.connector.stored_records"

local OPTIONS <const> = {
  septum = {
    type = "string", required = true,
    doc = "name of the septum (key-value bucket) to write to; if it does not exist, it is created as a durable septum",
  },
  key = {
    type = "string", required = true, doc = "record field that contains the key under which the record is stored",
  },
  prefix = { type = "string", default = "", doc = "prefix to add to each key" },
  as = record_encoding.OPTION,
  changes = keyed_changes.OPTION,
  here = outbox.HERE,
  buffer = outbox.BUFFER,
}

-- Error codes that are caused by a record, and not by the cluster.
local RECORD_ERROR_CODES <const> = { ETOOBIG = true, EINVAL = true }

local function open_destination(options, context)
  local septum, message, code = cluster_data.septum(context.node, options.septum)
  if not septum then return nil, message, code end
  -- The fencing token makes each shard reject a former owner of the workflow once the new owner has written to it.
  local fence = { name = ("workflow/%s/%s"):format(context.name, context.edge or context.step), epoch = context.epoch }
  return { node = context.node, options = options, fence = fence }
end

local function record_key(options, fields)
  local value = fields[options.key]
  if value == nil or type(value) == "table" then
    return nil, ("the key field %s is missing, or is a list or map"):format(options.key)
  end
  return options.prefix .. tostring(value)
end

local function write_batch(handle, batch, batch_position)
  local options, last_by_key, keys = handle.options, {}, {}
  local changes <const>, problem, problem_code =
    keyed_changes.read_or_stop(batch, options.changes and options.key, batch_position)
  if not changes then return nil, problem, problem_code end
  local function set_last(key, row, item) -- The last record for a key wins.
    if not last_by_key[key] then keys[#keys + 1] = key end
    last_by_key[key] = { item = item, row = row }
  end
  for fields, row, item in stored_records.each(batch, options.as) do
    local key, reason = record_key(options, fields)
    if not key then return positions.stop_at(batch, batch_position, { row = row, reason = reason }) end
    local old_key <const> = changes.old_keys[row] and record_key(options, fields._old)
    if old_key then set_last(old_key, row, nil) end
    set_last(key, row, not changes.deletes[row] and item or nil)
  end
  local entries <const>, deleted_keys <const> = {}, {}
  for _, key in ipairs(keys) do
    local item <const> = last_by_key[key].item
    if item then entries[#entries + 1] = { key, item } else deleted_keys[#deleted_keys + 1] = key end
  end
  local septum <const>, open_error, open_code = cluster_data.septum(handle.node, options.septum)
  if not septum then return nil, open_error, open_code end
  ---@type table|integer|nil, string?, string?, table<string, table>?
  local ok, message, code, failures = septum:put_many(entries, { fence = handle.fence, raw = true })
  if ok then ok, message, code, failures = septum:del_many(deleted_keys, { fence = handle.fence }) end
  if ok then return true end
  for key, failure in pairs(failures or {}) do
    if RECORD_ERROR_CODES[failure.code] then
      return positions.stop_at(batch, batch_position, { row = last_by_key[key].row, reason = failure.message })
    end
  end
  return nil, message, code
end

local function dry_run(options, _, batch)
  local rejected_rows = { keyed_changes.read(batch, options.changes and options.key).problem }
  for fields, row in batch:rows() do
    local key, reason = record_key(options, fields)
    if not key then rejected_rows[#rejected_rows + 1] = { row = row, reason = reason } end
  end
  return rejected_rows
end

return {
  is_inside = true,
  options = OPTIONS,
  open = open_destination,
  write = write_batch,
  would = dry_run,
  unchecked = "whether the septum (bucket) is full, or the size limits for keys and values",
  into = function(options) return "septa/" .. options.septum end,
  address = function(options, fields)
    local key, reason = record_key(options, fields)
    return key and "put", key or reason
  end,
}
