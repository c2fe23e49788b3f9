-- Transactions: several keys of one hypha, all or nothing. What stands between { and } in a key alone chooses its
-- hypha, so "{u:7}.cart" and "{u:7}.total" may go together.

local changes <const> = require "mycorrizal.changes"
local core <const> = require "mycorrizal.core"
local fence <const> = require "mycorrizal.fence"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.value"

local ATTEMPTS_MAX <const> = 100

local function commit(septum, list, options)
  local timeout_ms = text.optional_ms(options, "timeout")
  local name, epoch = fence.of(options)
  return task.await(core.commit, septum.handle, list, timeout_ms, name, epoch)
end

-- The first change that refused the rest; nil: all happened.
local function refusal(results)
  for _, result in ipairs(results) do
    if result.code and result.code ~= "ENOTFOUND" and result.code ~= "ECANCELED" then return result end
  end
end

local function version_of(results)
  local version = 0
  for _, result in ipairs(results) do version = math.max(version, result.version or 0) end
  return version
end

-- ── At once ──

local VALUED <const> = { put = true, swap = true, append = true, incr = true }
local GIVES <const> = {
  process = "value", get = "value", touch = "value", swap = "value", take = "value", incr = "count", append = "count",
}

-- { "put", key, item, options } as core.commit() takes it.
local function change_of(item)
  if item[1] == "process" then return changes.process(item[2], item[3], item[4], item[5]) end
  local kind, key, argument = item[1], item[2], item[3]
  local options = VALUED[kind] and item[4] or not VALUED[kind] and argument or nil
  local bytes, message, code
  if (kind == "put" or kind == "swap") and not (options and options.raw) then
    bytes, message, code = value.encode(argument)
    if not bytes then return nil, ("'%s': %s"):format(key, message), code end
  elseif VALUED[kind] and kind ~= "incr" then
    bytes = argument
  end
  local change = changes.of(kind, key, bytes, options)
  if kind == "incr" then change.delta, change.initial = argument or 1, options and options.initial end
  return change
end

local function given(change, result)
  local field = GIVES[change.kind]
  if result.code or (change.kind == "swap" and result.count == 0) then return nil end
  if field == "value" then return value.decode(result.value) end
  return field and result.count or result.version
end

-- ── Step by step ──

--- The object that `septum:transaction()` passes to your function. All writes made through this object are committed
--- together.
---@class myco.transaction
---@field private septum myco.septum
---@field private seen table<string, { item: any, version: integer? }> what was read
---@field private writes table<string, table> what is to be written
---@field private order string[] keys, as they came
---@field private options table?
---@field private failure { [1]: string, [2]: string }?
local Transaction <const> = {}
Transaction.__index = Transaction

local function note(self, key)
  if not self.seen[key] and not self.writes[key] then self.order[#self.order + 1] = key end
end

--- Returns the value of a key, taking this transaction's own writes into account. Repeated reads return the same value.
---@param key string
---@return any value
---@return string? message
---@return string? code
function Transaction:get(key)
  local write, seen = self.writes[key], self.seen[key]
  if write then return write.item end
  if not seen then
    local item, version, code = self.septum:get(key, self.options)
    if code and item == nil then
      self.failure = self.failure or { version, code }
      return nil, version, code
    end
    note(self, key)
    seen = { item = item, version = version }
    self.seen[key] = seen
  end
  return seen.item
end

--- Stores a value. The write takes effect only if the transaction commits.
---@param key string
---@param item any
---@param options { ttl: number|string|false|nil, keep_ttl: boolean? }?
function Transaction:put(key, item, options)
  changes.check(options)
  local bytes, message = value.encode(item)
  if not bytes then error(("'%s': %s"):format(key, message), 2) end
  note(self, key)
  self.writes[key] = { kind = "put", item = item, bytes = bytes, options = options }
end

--- Deletes a key. The deletion takes effect only if the transaction commits.
---@param key string
function Transaction:del(key)
  note(self, key)
  self.writes[key] = { kind = "del" }
end

-- Each key once: as it is written, on condition that it is what was read.
local function changes_of(self, anchor)
  local list, anchored = {}, false
  for i, key in ipairs(self.order) do
    local write, seen = self.writes[key] or { kind = "check" }, self.seen[key]
    list[i] = changes.of(write.kind, key, write.bytes, write.options)
    if seen then list[i].if_version, list[i].if_absent = seen.version, seen.version == nil end
    anchored = anchored or key == anchor
  end
  if not anchored then list[#list + 1] = { kind = "check", key = anchor } end
  return list
end

--- Gives septa the methods below.
---@param methods table of septa
return function(methods)
  ---@class myco.septum
  local Septum <const> = methods

  --- Applies several operations atomically, in one round trip. An operation is { "put", key, item, options },
  --- { "swap", … }, { "append", key, … }, { "incr", key, delta }, { "process", key, name, argument }, or
  --- { kind, key, options } for get, del, take, touch, expire and check. Every operation sees the data as it was before
  --- the commit. A commit can write each key only once. Returns the commit's version and a table with the result of
  --- each operation, by index. If an operation's key does not exist, that operation's result is nil. If a condition
  --- (if_version, if_absent, if_present) fails, nothing is changed and the call fails with ECONFLICT. With the option
  --- `raw`, a put stores a string as raw bytes.
  ---@param items table[]
  ---@param options { timeout: number|string?, fence: any }?
  ---@return integer? version
  ---@return table|string results or message
  ---@return string? code
  function Septum:commit(items, options)
    changes.check_many(options)
    local list, out = {}, {}
    for i, item in ipairs(items) do
      local change, message, code = change_of(item)
      if not change then return nil, message, code end
      list[i] = change
    end
    local results, message, code = commit(self, list, options)
    if not results then return nil, message, code end
    local refused = refusal(results)
    if refused then return nil, refused.message, refused.code end
    for i, result in ipairs(results) do out[i] = given(list[i], result) end
    return version_of(results), out
  end

  --- Runs body(tx) as an optimistic transaction. The body calls tx:get(key), tx:put(key, item) and tx:del(key). The
  --- body's writes are committed atomically. If another writer changes a key after the body has read it, nothing is
  --- committed, and the body runs again. After 100 attempts, the call fails with ECONFLICT. All keys that the body uses
  --- must be in the same hypha (shard) as `key`. Returns the body's results, or the commit's version if the body
  --- returns nothing. Nothing is written if the body returns false or raises an error.
  ---@param key string
  ---@param body fun(tx: myco.transaction): any
  ---@param options { timeout: number|string?, fence: any }?
  ---@return any ...
  function Septum:transaction(key, body, options)
    changes.check_many(options)
    for attempt = 1, ATTEMPTS_MAX do
      local tx = setmetatable({ septum = self, options = options, seen = {}, writes = {}, order = {} }, Transaction)
      local returned = table.pack(body(tx))
      if returned[1] == false then return table.unpack(returned, 1, returned.n) end
      if tx.failure then return nil, tx.failure[1], tx.failure[2] end
      local results, message, code = commit(self, changes_of(tx, key), options)
      if not results then return nil, message, code end
      local refused = refusal(results)
      if not refused then
        if returned[1] == nil then return version_of(results) end
        return table.unpack(returned, 1, returned.n)
      end
      if refused.code ~= "ECONFLICT" then return nil, refused.message, refused.code end
      task.sleep(math.random() * 0.001 * math.min(attempt, 20))
    end
    return nil, ("the transaction on '%s' failed: all %d attempts conflicted with concurrent writes")
      :format(key, ATTEMPTS_MAX), "ECONFLICT"
  end
end
