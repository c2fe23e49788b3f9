-- The verbs on septa and keys.

local convert <const> = require "spec.model.lua.convert"
local programs <const> = require "spec.model.program"

local M <const> = {}

local flag <const>, found <const>, result <const> = convert.flag, convert.found, convert.result

local PROCESSOR <const> = [[return { kind = "processor", doc = "Appends.", process = {
  concat = function(value, suffix) return (value or "") .. suffix, value or "" end },
  examples = { { given = { name = "concat", args = "a" }, expect = function(a) return a.result == "" end } } }]]

local function ttl_of(args) return args.ttl ~= "never" and convert.duration(args.ttl) end

local function change_options(args)
  return {
    ttl = ttl_of(args), keep_ttl = flag(args.keep_ttl), if_version = args.if_version, if_absent = flag(args.if_absent),
    if_present = flag(args.if_present), timeout = args.timeout, fence = args.fence or nil,
  }
end

local function call_options(args) return { timeout = args.timeout, fence = args.fence or nil } end

local function with_version(name, value, version, code)
  if value == nil and type(version) == "string" then return nil, version, code end
  return { [name] = value, version = version }
end

function M.septum(args, _, call)
  local septum <const>, message <const>, code <const> = call.mycel:septum(args.name, args.spec)
  return septum and {}, message, code
end

function M.septum_delete(args, _, call)
  return result(nil, call.mycel:delete_septum(args.name, { timeout = args.timeout }))
end

function M.alter(args, _, call) return result(nil, call.mycel:alter(args.name, args.spec, args.if_version)) end

function M.processor(_, _, call) return result(nil, call.nodosum:apply_policy("processor", "model", PROCESSOR)) end

function M.get(args, _, call)
  local options <const> = call_options(args)
  options.version_min = args.version_min
  return found(call.septum[args.form % 2 == 0 and "get" or "get_bytes"](call.septum, args.key, options))
end

function M.put(args, _, call)
  local put <const> = call.septum[args.form % 2 == 0 and "put" or "put_bytes"]
  return result("version", put(call.septum, args.key, convert.value(args.value), change_options(args)))
end

function M.del(args, _, call) return found(call.septum:del(args.key, change_options(args))) end

function M.take(args, _, call) return found(call.septum:take(args.key, change_options(args))) end

function M.incr(args, _, call)
  local options <const> = change_options(args)
  options.initial = convert.number(args.initial)
  return with_version("count", call.septum:incr(args.key, tonumber(args.delta), options))
end

function M.append(args, _, call)
  return with_version("count", call.septum:append(args.key, args.value, change_options(args)))
end

function M.swap(args, _, call)
  return with_version("value", call.septum:swap(args.key, args.value, change_options(args)))
end

function M.process(args, _, call)
  return with_version("value", call.septum:process(args.key, "concat", args.value, call_options(args)))
end

function M.update(args, _, call)
  local previous
  local value <const>, version <const>, code <const> = call.septum:update(args.key, function(current)
    previous = current
    return args.value
  end, call_options(args))
  if not value then return nil, version, code end
  return { value = previous, version = version }
end

function M.touch(args, _, call) return found(call.septum:touch(args.key, ttl_of(args), call_options(args))) end

function M.expire(args, _, call) return found(call.septum:expire(args.key, ttl_of(args), call_options(args))) end

function M.invalidate(args, _, call) return found(call.septum:invalidate(args.key)) end

function M.batch(args, _, call)
  local changes <const>, keys <const>, writes <const>, items <const> = programs.changes(args.changes), {}, {}, {}
  for i, change in ipairs(changes) do
    keys[i], writes[i] = change.key, { change.key, change.value }
  end
  local verb <const> = changes[1].verb
  local options <const> = { timeout = args.timeout, raw = verb ~= "del" and args.form % 2 == 0 or nil }
  local values <const>, second <const>, code <const> =
    call.septum[verb .. "_many"](call.septum, verb == "put" and writes or keys, options)
  if not values then return nil, second, code end
  for i, key in ipairs(keys) do
    items[i] = verb == "del" and { "DONE" }
      or verb == "put" and { "OK", "", values[key] }
      or values[key] and { "OK", values[key], second[key] }
      or { "ENOTFOUND" }
  end
  return { items = items }
end

function M.commit(args, _, call)
  local changes <const>, operations <const>, items <const> = programs.changes(args.changes), {}, {}
  for i, change in ipairs(changes) do
    operations[i] = {
      change.verb, change.key, change.value or convert.number(change.delta), if_absent = flag(change.if_absent),
      if_present = flag(change.if_present),
    }
  end
  local version <const>, results <const>, code <const> = call.septum:commit(operations, call_options(args))
  if not version then return nil, results, code end
  for i, change in ipairs(changes) do
    local verb <const>, value <const> = change.verb, results[i]
    items[i] = verb == "check" and { "OK" }
      or value == nil and { "ENOTFOUND" }
      or { "OK", verb == "get" and value or "", verb == "put" and value or "", verb == "incr" and value or "" }
  end
  return { items = items }
end

function M.transact(args, driver, call)
  local previous
  local version <const>, message <const>, code <const> = call.septum:transaction(args.key, function(transaction)
    local tx <const> = driver:api("transaction", transaction)
    previous = tx:get(args.key)
    tx:put(args.target, args.value)
    if args.drop then tx:del(args.drop) end
    if args.subject then
      tx:publish(args.subject, convert.value(args.message), {
        key = args.message_key, id = args.message_id, headers = convert.headers(args),
        bytes = args.form % 2 == 0 or nil, delay = args.form < 3 and convert.duration(args.message_delay) or nil,
        at = args.form >= 3 and args.message_delay and call.node:now() + args.message_delay / 1000 or nil,
      })
    end
    if args.queue then tx:push(args.queue, convert.value(args.job), driver.verbs.job_options(args, call)) end
  end, call_options(args))
  if not version then return nil, message, code end
  return { items = { previous and { "OK", previous } or { "ENOTFOUND" }, { "OK", "", version }, { "DONE" } } }
end

function M.discard_outbox(args, _, call) return result("count", call.septum:discard_outbox { stream = args.target }) end

function M.scan(args, _, call)
  local items <const>, options <const> =
    {}, {
      limit = convert.number(args.limit), keys_only = flag(args.keys_only), timeout = args.timeout, start = args.start,
      stop = args.stop, sorted = flag(args.sorted), reverse = flag(args.reverse),
    }
  if args.form == 1 then
    local ok <const>, message <const> = pcall(function()
      for key, value, version in call.septum:scan(args.prefix, options) do
        items[#items + 1] = table.pack(key, value, version)
      end
    end)
    return ok and { items = items } or nil, message, "ITERATOR"
  end
  local cursor
  repeat
    local page <const>, next_cursor <const>, code <const> = call.septum:page(args.prefix, cursor, options)
    if not page then return nil, next_cursor, code end
    for i = 1, #page, 3 do
      items[#items + 1] = { page[i], page[i + 1], page[i + 2] }
    end
    cursor = next_cursor
  until cursor == ""
  return { items = items }
end

function M.count(args, _, call) return result("count", call.septum:count(args.prefix, { timeout = args.timeout })) end

function M.watch(args, driver, call)
  local token <const> = driver.results["token" .. (args.resume or "")]
  local watch <const>, message <const>, code <const> = call.septum:watch(
    args.prefix,
    function(event)
      driver:event(
        call,
        event.kind,
        { key = event.key, value = event.value, version = event.version, code = event.code }
      )
    end,
    { from = token, bytes = args.form % 2 == 0 or nil }
  )
  if watch then driver:record("event", call.id, { kind = "ready", resumed = token and true }) end
  return driver:keep(call, "watch", watch, message, code)
end

function M.watch_token(args, driver, call)
  local token <const>, message <const>, code <const> = call.handle.api:token()
  driver.results["token" .. args.handle] = token
  return token and {}, message, code
end

function M.loader(args, driver, call)
  return driver:keep(
    call,
    "loader",
    call.septum:loader(function(key)
      if key:find "2$" then return nil end
      local value <const> = ("L%dn%d"):format(call.id, driver:count("load" .. call.id))
      driver:event(call, "load", { key = key, value = value })
      return value
    end, { ttl = ttl_of(args) or nil, timeout = args.timeout })
  )
end

function M.load(args, _, call) return found(call.handle.api:get(args.key)) end

function M.writer(args, driver, call)
  return driver:keep(
    call,
    "writer",
    call.septum:write_behind(args.name, function(batch)
      if args.fails and driver:count("batch" .. call.id) == 1 then return nil, "the database is down" end
      for _, change in ipairs(batch) do
        driver:event(call, change.kind, { key = change.key, value = change.value, version = change.version })
        driver:count("written-" .. convert.text(change.value))
      end
    end, { prefix = args.prefix, size = convert.number(args.size), every = convert.duration(args.every) })
  )
end

function M.writer_remove(args, _, call) return found(call.septum:remove_write_behind(args.name)) end

return M
