-- Transactions change several keys of one shard atomically. Only the part of a key between { and } selects its shard,
-- so "{u:7}.cart" and "{u:7}.total" can be in one transaction.

local call_site <const> = require "mycorrizal.util.call_site"
local changes <const> = require "mycorrizal.mycel.atomic_updates"
local core <const> = require "mycorrizal.core"
local fence <const> = require "mycorrizal.nodosum.fence"
local handlers <const> = require "mycorrizal.util.handler"
local known <const> = require "mycorrizal.util.unknown_options"
local lists <const> = require "mycorrizal.util.list_argument"
local outbox <const> = require "mycorrizal.mycel.outbox"
local scheduler <const> = require "mycorrizal.util.scheduler"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.util.value"
local warn_once <const> = require "mycorrizal.util.warn_once"

local check <const> = known("a commit", { "fence" }, { "timeout" }, { "ttl", "keep_ttl" })
local ATTEMPTS_MAX <const>, CHANGES_MAX <const> = 100, 1024

local function commit(septum, list, items, options)
  local timeout_ms = text.optional_ms(options, "timeout")
  local name, epoch = fence.of(options)
  return task.await(core.commit, septum.handle, list, timeout_ms, name, epoch, items)
end

-- Returns the first change that caused the rejection, or nil if all were applied.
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

-- ── Single commits ──

local READS <const> = { get = true, check = true }

-- When a commit writes a key twice, the node's error does not name the key, so this adds it.
local function explain(list, message, code)
  local written <const> = {}
  for _, change in ipairs(code == "EINVAL" and list or {}) do
    if not READS[change.kind] then
      if written[change.key] then
        return nil, ("cannot commit: more than one operation writes the key '%s'; combine them into one operation")
          :format(change.key), code
      end
      written[change.key] = true
    end
  end
  return nil, message, code
end

-- ── Interactive transactions ──

--- The object that `septum:transaction()` passes to your function. All writes made through this object are committed
--- together. Its methods raise an error once your function and its child tasks have ended.
---@class myco.transaction
---@field private septum myco.septum
---@field private seen table<string, { item: any, version: integer? }> The values that were read, by key.
---@field private writes table<string, table> The pending writes, by key.
---@field private order string[] The keys, in the order of their first use.
---@field private items table[] The messages and jobs.
---@field private options table?
---@field private conditions { key: string, options: table }[] The conditions of its writes.
---@field private failure { [1]: string, [2]: string }?
---@field private is_finished boolean?
local Transaction <const> = {}
Transaction.__index = Transaction

local function check_open(self, verb, key)
  if not self.is_finished then return end
  error(("cannot %s '%s': the transaction has already finished; use it only in the function that received it, or in "
    .. "tasks that this function starts with task.spawn()"):format(verb, key), (select(2, call_site())))
end

local function note(self, key)
  if not self.seen[key] and not self.writes[key] then self.order[#self.order + 1] = key end
end

local function read(self, key)
  local seen = self.seen[key]
  if not seen then
    local item, version, code = self.septum:get(key, self.options)
    if code and item == nil then
      self.failure = self.failure or { version, code }
      return nil, version, code
    end
    note(self, key)
    seen = self.seen[key] or { item = item, version = version } -- Another task may have read the key meanwhile.
    self.seen[key] = seen
  end
  return seen.item
end

local function add_write(self, key, write, options)
  check_open(self, "write", key)
  changes.check(options)
  write.options = changes.pending_options(options, self.options, self.writes[key])
  if changes.has_condition(write.options) then
    read(self, key) -- A failure is kept in self.failure.
    check_open(self, "write", key)
    self.conditions[#self.conditions + 1] = { key = key, options = write.options }
  end
  note(self, key)
  self.writes[key] = write
end

--- Returns the value of a key, taking this transaction's own writes into account. Reading the same key again in this
--- transaction returns the same value.
---@param key string The key within the septum.
---@param unsupported nil The call takes no options. Pass a fencing token to the whole transaction.
---@return any value
---@return string? message
---@return string? code
function Transaction:get(key, unsupported)
  if type(unsupported) == "table" and unsupported.fence then
    error("tx:get does not support the option fence: pass it to septum:transaction(), which also fences the reads", 2)
  end
  check_open(self, "read", key)
  if not self.writes[key] then
    local item, message, code = read(self, key)
    check_open(self, "read", key)
    if code then return nil, message, code end
    if not self.writes[key] then return item end -- Another task may have written the key during the read.
  end
  local write <const> = self.writes[key]
  if write.bytes and write.item == nil then write.item = value.decode(write.bytes) end
  return write.item
end

--- Stores a value. The write takes effect only if the transaction commits. A condition such as `if_version` is checked
--- against the key as it was before the transaction. If the condition does not hold, the transaction fails.
---@param key string The key within the septum.
---@param item any The value to store.
---@param options myco.change.options? Options of the write: see `change.options`.
function Transaction:put(key, item, options)
  local bytes, message = value.encode(item)
  if not bytes then error(("'%s': %s"):format(key, message), 2) end
  add_write(self, key, { kind = "put", bytes = bytes }, options)
end

--- Deletes a key. The deletion takes effect only if the transaction commits.
---@param key string The key within the septum.
---@param options myco.change.options? Conditions for the deletion, such as `if_version`: see `change.options`.
function Transaction:del(key, options)
  add_write(self, key, { kind = "del" }, options)
end

--- Publishes a message if the transaction commits. The stream that stores the subject receives it exactly once,
--- shortly after the commit. If no stream stores the subject, the transaction fails with ENORESPONDERS. The septum must
--- be durable. The transaction fails with ETOOBIG if a message is too large for its stream, or if its messages on one
--- subject exceed `per_subject` with `subject_eviction = "none"`. Subscribers receive the message at most once, after
--- the stream has stored it. Conditions, message TTLs and rollups are not available.
---
--- The transaction does not wait for the delivery, so it returns no offsets or generated job IDs. A `delay` starts when
--- the item leaves the outbox, and delayed messages that are due at the same time have no order. Scans, counts,
--- watches, quotas, TTLs and the flushing of all keys neither see nor change the outbox. septum:commit() and `pulse
--- commit` cannot publish or push, so a user who may only write keys cannot reach streams or queues.
---@param subject string The message's subject.
---@param item any The value to store in the message.
---@param options { key: string?, id: string?, headers: table?, bytes: boolean?, delay: any, at: number? }? For `key`,
--- `id`, `headers` and `bytes`, see stream:publish(). With a nonzero `delay` or `at`, the transaction stores a delayed
--- message, which needs no stream, and cannot have a key or headers.
function Transaction:publish(subject, item, options)
  check_open(self, "publish on", subject)
  self.items[#self.items + 1] = outbox.new_message_item(self.septum.node, subject, item, options)
end

--- Pushes a job if the transaction commits. The queue receives it exactly once, shortly after the commit. The septum
--- must be durable.
---@param queue string The name of the job queue.
---@param data any The job's data, which the worker receives.
---@param options myco.job.options? Options of the job: see `job.options`. Pass a fencing token to the transaction
--- instead of to this method.
function Transaction:push(queue, data, options)
  check_open(self, "push to", queue)
  self.items[#self.items + 1] = outbox.new_job_item(queue, data, options)
end

-- Each key appears once, with its new value, on the condition that it is unchanged since it was read.
local function changes_of(self, anchor)
  local list, anchored = {}, false
  for i, key in ipairs(self.order) do
    local write, seen = self.writes[key] or { kind = "check" }, self.seen[key]
    list[i] = changes.of(write.kind, key, write.bytes, write.options)
    if seen then
      list[i].if_version, list[i].if_absent, list[i].if_present = seen.version, seen.version == nil, nil
    end
    anchored = anchored or key == anchor
  end
  -- The anchor only makes the commit check the shard, so it must not displace the last change that fits.
  local is_full <const> = #list == CHANGES_MAX and self.septum:hypha_of(anchor) == self.septum:hypha_of(self.order[1])
  if not anchored and not is_full then list[#list + 1] = { kind = "check", key = anchor } end
  return list
end

-- Returns the commit's version, false if the body must run again, or a failure.
local function submit(self, list, items)
  local results, message, code = commit(self.septum, list, items, self.options)
  if not results then return nil, message, code end
  local refused = refusal(results)
  if not refused then return version_of(results) end
  if refused.code == "ECONFLICT" then return false end
  return nil, refused.message, refused.code
end

-- Like submit(), for an abort, whose reason is valid only if all reads have succeeded and show one state.
local function validate_reads(self)
  if self.failure then return nil, self.failure[1], self.failure[2] end
  local list <const> = {}
  for key, seen in pairs(self.seen) do
    list[#list + 1] = { kind = "check", key = key, if_version = seen.version, if_absent = seen.version == nil }
  end
  if #list < 2 then return true end
  local version <const>, message <const>, code <const> = submit(self, list, {})
  if code == "EINVAL" or code == "ETOOBIG" then return true end -- No commit can hold these keys, so none was intended.
  return version, message, code
end

local function finish(self, anchor)
  if self.failure then return nil, self.failure[1], self.failure[2] end
  for _, write in ipairs(self.conditions) do
    local holds, message, code =
      changes.verify(self.septum, write.key, self.seen[write.key].version, write.options, self.options)
    if holds == nil and validate_reads(self) == false then return false end
    if not holds then return holds, message, code end
  end
  return submit(self, changes_of(self, anchor), self.items)
end

-- Raises the body's error, unless the body must run again. A cancelled caller cannot wait to find that out.
local function raise_unless_stale(self, ended)
  local caller <const> = ended.parent
  if ended.aborted or ended.cannot_wait or caller.cancelled and caller.shields == 0 then error(ended.error, 0) end
  local is_valid <const>, message <const> = validate_reads(self)
  if is_valid == false then return end
  if is_valid or type(ended.error) ~= "string" then error(ended.error, 0) end
  error(("%s (while validating the reads that led to: %s)"):format(message, ended.error), 0)
end

-- Returns the transaction's results in the format of table.pack(), or nil if the body must run again.
local function try_once(self, anchor, body)
  local _ <close> = setmetatable({}, { __close = function() self.is_finished = true end })
  local ended <const> = task.try(body, self)
  self.is_finished = true
  if ended.status == "failed" then return raise_unless_stale(self, ended) end
  if ended.status == "cancelled" then return table.pack(ended:result()) end
  if ended.cancelled then return table.pack(nil, "cancelled", "ECANCELED") end
  local returned <const> = ended.results --[[@as table]]
  local reason <const>, reason_code <const> = handlers.returned_error(table.unpack(returned, 1, 3))
  local conclude <const> = (reason or returned[1] == false) and validate_reads or finish
  local version <const>, message <const>, code <const> = conclude(self, anchor)
  if version == false then return nil end
  if not version then return table.pack(nil, message, code) end
  if reason then return table.pack(nil, reason, reason_code) end
  if returned[1] ~= nil or returned[2] ~= nil then return returned end
  if returned.n > 0 then warn_once "a transaction returns the version in place of nil: return the result in a table" end
  return table.pack(version)
end

--- Adds the methods below to the septum class.
---@param methods table The method table of septa.
return function(methods)
  ---@class myco.septum
  local Septum <const> = methods

  --- Applies several operations atomically, in one round trip. Each operation is a list of the operation's name, a key
  --- and any arguments, such as { "put", key, item, options }, { "incr", key, delta } or { "process", key, name,
  --- argument }. The operations "swap" and "append" take the same form as "put". The operations "get", "del", "take",
  --- "touch", "expire" and "check" take only a key and options, as in { "del", key, options }. Each operation sees the
  --- data as it was before the commit, without the effects of the commit's other operations. A commit can write each
  --- key only once. Returns the commit's version and a table with the result of each operation, by index. If an
  --- operation's key does not exist, that operation's result is nil. If a condition (if_version, if_absent, if_present)
  --- fails, nothing is changed and the call fails with ECONFLICT. With the option `raw`, a put stores a string as raw
  --- bytes. An operation's options can also be fields of its table, as in { "put", key, item, if_absent = true }.
  ---@param items table[] The list of operations to apply, such as { { "put", "a", 1 } }.
  ---@param options { timeout: number|string?, fence: any }? `timeout` is the time limit of the call. `fence` is a
  --- fencing token: see the section `fence`.
  ---@return integer? version the commit's version
  ---@return table|string results the operations' results, or the error message
  ---@return string? code
  function Septum:commit(items, options)
    check(options)
    local list, out = {}, {}
    for i, item in ipairs(lists.check_tables("commit", items, '{ "put", key, value }')) do
      local change, message, code = changes.of_item(item, options)
      if not change then return nil, message, code end
      list[i] = change
    end
    local results, message, code = commit(self, list, {}, options)
    if not results then return explain(list, message, code) end
    local refused = refusal(results)
    if refused then return explain(list, refused.message, refused.code) end
    for i, result in ipairs(results) do out[i] = changes.result_of(list[i], result) end
    return version_of(results), out
  end

  --- Runs body(tx) as an optimistic transaction. The `body` function can call tx:get(key), tx:put(key, item),
  --- tx:del(key), tx:publish(subject, item) and tx:push(queue, data). Its writes, messages and jobs are committed
  --- atomically. If another client changes a key after `body` has read it, nothing is committed, and `body` is called
  --- again. If the transaction still conflicts after 100 attempts, the call fails with ECONFLICT. All keys that the
  --- transaction uses must be in the same hypha (shard) as `key`.
  --- Returns the return values of `body`. If `body` returns nothing or nil, the call returns the commit's version.
  --- Nothing is written if the `body` function returns false or raises an error. If the body returns `nil, message`,
  --- nothing is written and the call fails with that message. The commit waits for the tasks that `body` starts with
  --- task.spawn(), and includes their writes. An error in such a task counts as an error in `body`. An abort also
  --- validates the reads, so it can call `body` again, or fail like a commit.
  ---@param key string A key that selects the shard in which the transaction runs.
  ---@param body fun(tx: myco.transaction): any The function that reads and writes keys through its argument `tx`.
  ---@param options { timeout: number|string?, fence: any }? `timeout` is the time limit of the call. `fence` is a
  --- fencing token: see the section `fence`.
  ---@return any ... the results of `body`
  function Septum:transaction(key, body, options)
    check(options)
    for attempt = 1, ATTEMPTS_MAX do
      local tx = setmetatable(
        { septum = self, options = options, seen = {}, writes = {}, order = {}, conditions = {}, items = {} },
        Transaction)
      local results <const> = try_once(tx, key, body)
      if results then return table.unpack(results, 1, results.n) end
      task.sleep(math.random() * 0.001 * math.min(attempt, 20))
    end
    return nil, ("the transaction on '%s' failed: all %d attempts conflicted with concurrent writes")
      :format(key, ATTEMPTS_MAX), "ECONFLICT"
  end

  --- Permanently discards the messages or jobs in the septum's outbox that wait for one stream or one queue. Use this
  --- when the stream or queue will never accept them.
  ---@param target { stream: string?, queue: string? } The name of either a stream or a queue.
  ---@return integer? count the number of discarded messages or jobs
  ---@return string? message
  ---@return string? code
  function Septum:discard_outbox(target)
    return task.await(core.outbox_discard, self.handle, target)
  end

  --- Updates a value with compare-and-set, and retries on conflict. change(value) receives the current value or nil,
  --- and returns the new value, or nil to leave the value unchanged. If `change` returns `nil, message`, the call fails
  --- with that message. The `change` function runs again after each conflict. The function is not called if a condition
  --- in the options, such as `if_version`, does not hold. An existing key keeps its expiry time, unless the options
  --- have `ttl` or `keep_ttl = false`.
  ---@param key string The key within the septum.
  ---@param change fun(value: any): any, any, string? The function that receives the current value and returns the new
  --- value.
  ---@param options table? Options of the write, such as a TTL or a condition: see `change.options`.
  ---@return any value the value that the key now has
  ---@return integer|string? version the key's version, or the error message
  ---@return string? code
  function Septum:update(key, change, options)
    changes.check(options)
    local reading = options and { timeout = options.timeout, fence = options.fence }
    local keep_ttl = options and options.keep_ttl
    if keep_ttl == nil then keep_ttl = not options or options.ttl == nil end
    for attempt = 1, ATTEMPTS_MAX do
      local stored, version, code = self:get_bytes(key, reading)
      if not stored and version then return nil, version, code end
      local item, encode = value.edit(stored)
      local holds, message, failed = changes.verify(self, key, version, options, reading)
      if holds == nil then return nil, message, failed end
      if holds then
        local fresh, reason, reason_code = change(item)
        message, failed = handlers.returned_error(fresh, reason, reason_code)
        if message then return nil, message, failed end
        if fresh == nil then return handlers.written(stored and value.decode(stored), version) end -- `item` may differ.
        local put = { ttl = options and options.ttl, timeout = options and options.timeout }
        put.fence, put.keep_ttl = options and options.fence, keep_ttl
        put.if_version, put.if_absent = version, version == nil
        local bytes, done
        bytes, message, failed = encode(fresh)
        if bytes then done, message, failed = self:put_bytes(key, bytes, put) end
        if done and type(fresh) == "table" and encode(fresh) ~= bytes then -- Another task modified it meanwhile.
          return value.decode(bytes --[[@as string]]), done
        end
        if done then return handlers.written(fresh, done) end
        if failed ~= "ECONFLICT" and failed ~= "EEXISTS" then return nil, message, failed end
      end
      task.sleep(math.random() * 0.001 * math.min(attempt, 20))
    end
    return nil, ("cannot update '%s': all %d attempts conflicted with concurrent writes"):format(key, ATTEMPTS_MAX),
      "ECONFLICT"
  end

  --- Returns the number of the hypha (shard) that contains a key. You can use the shard number to check whether a
  --- write is backed up. node:inspect("hyphae") reports each shard's newest backed-up version in the field `persisted`.
  --- A write is backed up once its shard's `persisted` is at least the write's version.
  ---@param key string The key within the septum.
  ---@return integer?
  ---@return string? message
  ---@return string? code
  function Septum:hypha_of(key)
    if core.ready(self.node.handle) or not scheduler.can_wait() then return core.hypha_of(self.handle, key) end
    return task.await(core.hypha_of_async, self.handle, key)
  end
end
