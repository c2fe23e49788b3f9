-- The rules for keys (docs/guarantees.md, "Read consistency" and "Results and retries"). The operations on the keys
-- with one hash tag must be linearizable. This file adds `model.changes`, the list of all operations on single keys.

local entries <const> = require "spec.model.judge.entry"
local linearize <const> = require "spec.model.judge.linearize"
local programs <const> = require "spec.model.program"

local NEVER <const> = math.huge
local SINGLE <const> =
  "get try_get put del take incr append swap process update touch expire invalidate edit elements hash_incr"
local READS <const> = { get = true, scanned = true, elements = true, check = true }
local DEFINITE <const> = { OK = true, DONE = true, ENOTFOUND = true, ECONFLICT = true, EINVAL = true }
local DURATIONS <const> = { ["1h"] = 3600000 }

local function describe_septum(model, name)
  local options <const> = model:options_of(name)
  local function is_its(call) return call.args.septum == name end
  return {
    name = name,
    is_cache = options.kind == "cache",
    evicts = options.kind == "cache" and options.entries,
    has_stale_reads = options.read ~= nil,
    ttl_ms = DURATIONS[options.ttl] or NEVER,
    idle_ms = DURATIONS[options.idle] or NEVER,
    has_loads = model:find("loader", is_its) ~= nil,
    has_writer = model:find("writer", is_its) ~= nil,
    keys = {},
  }
end

local function item_result(item)
  return { status = item[1], value = item[2], version = tonumber(item[3]), count = tonumber(item[4]) }
end

-- Adds an atomic group of changes. `seen` is missing in the changes of a call whose outcome is unknown.
local function add(model, call, changes, status)
  local septum <const> = model.septa[call.args.septum]
  local operation <const> =
    { call = call, changes = changes, start = call.start, finish = call.finish, after = {}, is_read = true }
  for _, change in ipairs(changes) do
    change.call, change.septum, septum.keys[change.key] = call, septum, true
    operation.is_read = operation.is_read and READS[change.verb]
  end
  local is_known <const> = DEFINITE[status] and not (septum.is_cache and not model:is_calm(call.finish))
  if
    call.result.opening
    or not is_known and (operation.is_read or not (DEFINITE[status] or status == "EUNKNOWN" or not status))
  then
    return
  end
  table.move(changes, 1, #changes, #model.changes + 1, model.changes)
  for _, change in ipairs(changes) do
    change.result = DEFINITE[status] and change.seen or nil
    if not is_known then change.seen = nil end
  end
  -- A cache can lose writes in a fault, so only its history before the first fault must be linearizable.
  if septum.is_cache and not model:is_calm(call.start) then return end
  operation.is_optional, operation.failure = not is_known, is_known and #changes > 1 and status ~= "OK" and status
  local unit <const> = septum.name .. changes[1].key:match "^%b{}"
  model.units[unit] = model.units[unit] or {}
  table.insert(model.units[unit], operation)
  return operation
end

local function from_args(call, verb)
  if call.result.blind and call.status == "OK" then call.result.status = "DONE" end
  return setmetatable({ verb = verb, seen = call.result }, { __index = call.args })
end

local function add_transaction(model, call)
  local args <const> = call.args
  local changes <const> = call.verb == "commit" and programs.changes(args.changes)
    or {
      { verb = "get", key = args.key },
      { verb = "put", key = args.target, value = args.value },
      args.drop and { verb = "del", key = args.drop },
    }
  for i, change in ipairs(changes) do
    change.seen = call.status == "OK" and item_result(call.result.items[i]) or nil
  end
  add(model, call, changes, call.status)
end

local function add_batch(model, call)
  for i, change in ipairs(programs.changes(call.args.changes)) do
    local item <const> = (call.result.items or {})[i]
    change.seen = item and item_result(item)
    add(model, call, { change }, item and item[1] or "EUNKNOWN")
  end
end

local function add_scan(model, call)
  local args <const>, found <const> = call.args, {}
  local is_sorted <const> = args.sorted or args.reverse or args.start or args.stop
  local function is_selected(key)
    return key:sub(1, #(args.prefix or "")) == (args.prefix or "")
      and key >= (args.start or "")
      and (not args.stop or key < args.stop)
  end
  for i, item in ipairs(call.result.items) do
    local key <const>, previous <const> = item[1], call.result.items[i - 1]
    if
      found[key]
      or not is_selected(key)
      or not model.septa[args.septum].keys[key]
      or is_sorted and previous and (previous[1] > key) ~= (args.reverse ~= nil)
    then
      model.report("scan", call, "the key %s is repeated, not selected, unknown or out of order", key)
    end
    found[key] = { status = "OK", value = item[2], version = tonumber(item[3]) }
  end
  for key in pairs(model.septa[args.septum].keys) do
    if is_selected(key) then
      add(
        model,
        call,
        { { verb = "scanned", key = key, keys_only = args.keys_only, seen = found[key] or { status = "ENOTFOUND" } } },
        "OK"
      )
    end
  end
end

-- A caller receives either the result of a load that overlaps its call, or what the septum holds.
local function add_load(model, call)
  local septum <const>, key <const> = model.septa[call.args.septum], call.args.key
  local loaded_by <const> = model.history.by_id[tonumber((call.result.value or ""):match "^L(%d+)n%d+$")]
  for _, event in ipairs(loaded_by and loaded_by.events or {}) do
    if event.value == call.result.value and event.key == key and model:settled(event.index) > call.start then return end
  end
  if call.status == "ENOTFOUND" and (key:find "2$" or septum.has_writer) then return end
  if call.status == "ENOTFOUND" then return model.report("loader", call, "the key was neither found nor loaded") end
  -- An unwritten value returns after it has expired.
  if call.status == "OK" and septum.is_cache and septum.has_writer then
    add(
      model,
      call,
      { { verb = "store_loaded", key = key, value = call.result.value, loaded_at = NEVER, ttl = 0 } },
      "EUNKNOWN"
    )
  end
  add(model, call, { from_args(call, "get") }, call.status)
end

local function add_loaded_values(model, loader)
  for _, event in ipairs(loader.events) do
    local call <const> =
      { id = loader.id, args = loader.args, result = {}, start = event.index, start_ms = event.ms, finish = NEVER }
    add(
      model,
      call,
      {
        { verb = "store_loaded", key = event.key, value = event.value, ttl = loader.args.ttl, loaded_at = event.index },
      }
    )
  end
end

local function share_key(a, b)
  for _, first in ipairs(a.changes) do
    for _, second in ipairs(b.changes) do
      if first.key == second.key then return true end
    end
  end
end

-- Adds the orders that real time does not imply: of one thread's writes, of an unknown outcome and the node's next
-- operation, and of a stale read and what its node has seen.
local function order_operations(model, operations)
  for _, operation in ipairs(operations) do
    local call <const> = operation.call
    local is_stale <const> = operation.is_read and operation.changes[1].septum.has_stale_reads and call.verb ~= "commit"
    if is_stale then operation.start = 0 end
    for _, earlier in ipairs(operations) do
      local before <const> = earlier.call
      if
        before ~= call
        and call.node
        and before.node == call.node
        and before.run == call.run
        and share_key(earlier, operation)
        and (
          before.finish < call.start and (is_stale or earlier.is_optional and call.status == "OK" or earlier.is_read)
          or not earlier.is_read and not operation.is_read and before.args.nowait and model.precedes(before, call)
        )
      then
        if not operation.is_optional then table.insert(operation.after, earlier) end
      end
    end
  end
end

-- Returns the states in which the operation can find its keys, since they may have expired or been evicted.
local function with_expiries(model, operation, state)
  local states = { state }
  for _, change in ipairs(operation.changes) do
    local entry <const>, call <const>, branches <const> = state[change.key], change.call, {}
    local finish_ms <const> = operation.is_optional and NEVER or call.finish_ms
    local exists <const> = entry and entries.exists(entry)
    for _, candidate in ipairs(states) do
      if not exists or call.start_ms < entry.latest + model.SLACK_MS then branches[#branches + 1] = candidate end
      if
        exists and (change.septum.evicts or entry.earliest < NEVER and finish_ms > entry.earliest - model.SLACK_MS)
      then
        branches[#branches + 1] = setmetatable({ [change.key] = entries.without_value(entry) }, { __index = candidate })
      end
    end
    states = branches
  end
  return states
end

-- Every change of a transaction sees the state before it. If one fails, none takes effect.
local function step_group(operation, keys, state)
  local result <const> = {}
  for _, key in ipairs(keys) do
    result[key] = state[key]
  end
  for _, change in ipairs(#operation.changes > 1 and operation.changes or {}) do
    local status <const> = entries.apply(change, state[change.key]).status
    if status and status ~= "ENOTFOUND" and status == operation.failure then return result end
    if status and status ~= "ENOTFOUND" and not operation.failure then return nil end
  end
  if operation.failure then return nil end
  for _, change in ipairs(operation.changes) do
    local entry <const> = entries.step(change, state[change.key])
    if not entry then return nil end
    if not READS[change.verb] or result[change.key] == state[change.key] then result[change.key] = entry end
  end
  return result
end

local function check_unit(model, operations)
  local keys <const>, initial <const> = {}, {}
  order_operations(model, operations)
  for _, operation in ipairs(operations) do
    for _, change in ipairs(operation.changes) do
      if not initial[change.key] then
        keys[#keys + 1], initial[change.key] = change.key, entries.MISSING
      end
    end
    function operation.step(state)
      local results <const> = {}
      for _, candidate in ipairs(with_expiries(model, operation, state)) do
        results[#results + 1] = step_group(operation, keys, candidate)
      end
      return results
    end
  end
  local verdict <const>, stuck <const>, state <const> = linearize.check(operations, initial, function(entries_by_key)
    local parts <const> = {}
    for i, key in ipairs(keys) do
      parts[i] = entries.describe(entries_by_key[key])
    end
    return table.concat(parts, ";")
  end)
  model.is_inconclusive = model.is_inconclusive or verdict == "inconclusive"
  if verdict ~= "violated" then return end
  local descriptions <const> = {}
  for i, key in ipairs(keys) do
    descriptions[i] = key .. " is " .. entries.describe(state[key])
  end
  model.report(
    "linearizable",
    stuck.call,
    "no order of the operations explains this result; before it, possibly\n  %s",
    table.concat(descriptions, "\n  ")
  )
end

-- A count that directly follows a scan of a resting cluster must agree with it.
local function check_count(model, call)
  local scan <const>, septum <const> = model.history.by_id[call.id - 1], model.septa[call.args.septum]
  if not (scan and scan.verb == "scan" and scan.status == "OK" and scan.actor == 0 and call.actor == 0) then return end
  if
    scan.args.septum ~= septum.name
    or scan.args.prefix ~= call.args.prefix
    or scan.args.start
    or scan.args.stop
    or septum.evicts
    or not model:is_calm(call.finish)
    or not model.final_advance
    or model.final_advance.finish > scan.start
  then
    return
  end
  if call.result.count ~= #scan.result.items then
    model.report("count", call, "the count is %d, but the scan found %d keys", call.result.count, #scan.result.items)
  end
end

return function(model)
  model.septa = setmetatable({}, {
    __index = function(septa, name)
      septa[name] = describe_septum(model, name)
      return septa[name]
    end,
  })
  model.changes, model.units = {}, {}
  for call in model:calls(SINGLE) do
    add(model, call, { from_args(call, call.verb == "try_get" and "get" or call.verb) }, call.status)
  end
  for call in model:calls "commit transact" do
    add_transaction(model, call)
  end
  for call in model:calls "batch" do
    add_batch(model, call)
  end
  for call in model:calls "loader" do
    add_loaded_values(model, call)
  end
  for call in model:calls "load" do
    add_load(model, call)
  end
  for call in model:calls "scan count" do
    if call.status == "OK" then (call.verb == "scan" and add_scan or check_count)(model, call) end
  end
  for _, operations in pairs(model.units) do
    check_unit(model, operations)
  end
end
