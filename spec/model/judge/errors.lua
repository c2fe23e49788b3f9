-- The rules for every call and handle: a call completes exactly once, fails only for a documented reason, and a closed
-- handle has no callbacks.

-- The errors that depend on the data. The rules of each feature check whether they are justified.
local EXPECTED <const> = {}
for verbs, codes in pairs {
  ["get touch expire invalidate elements load"] = "ENOTFOUND EINVAL",
  ["put del take incr append swap process update edit commit transact"] = "ENOTFOUND ECONFLICT EINVAL ENOSPC",
  ["try_get"] = "ENOTFOUND EUNAVAILABLE",
  ["alter stream_publish stream_batch stream_sequenced"] = "ECONFLICT ENOSPC",
  ["cancel_later cancel_job writer_remove delete_message delete_group delete_producer"] = "ENOTFOUND",
  ["cron_pause cron_resume cron_fire cron_delete push"] = "ENOTFOUND",
  ["request gather"] = "ENORESPONDERS ETIMEDOUT",
  ["lock"] = "EBUSY ETIMEDOUT",
  ["barrier"] = "ETIMEDOUT",
  ["fetch"] = "EBUSY",
  ["take_job"] = "ENOTFOUND EFENCED",
  ["retry_job"] = "ENOTFOUND EBUSY",
  ["transfer"] = "ENOTFOUND",
  ["raft_transfer"] = "ENOTLEADER EBUSY ENOTFOUND",
  ["reshard"] = "EBUSY",
  ["reshard_cancel"] = "ECONFLICT",
  ["drain"] = "EBUSY",
} do
  for verb in verbs:gmatch "%S+" do
    EXPECTED[verb] = codes
  end
end

-- A Lua iterator raises an error without a code, which the driver reports as ITERATOR.
local TEMPORARY <const> = "ETIMEDOUT EUNAVAILABLE EUNKNOWN ENOTLEADER ENOTCONN ITERATOR"
local MUST_SUCCEED <const> = { cluster = true, start = true, await = true }

local function has(codes, code) return (" " .. (codes or "") .. " "):find(" " .. code .. " ", 1, true) end

local function was_resharded(model, call)
  return model:find(
    "reshard",
    function(reshard) return reshard.args.name == call.args.septum and reshard.start < call.finish end
  )
end

local function was_lost(handle)
  for _, event in ipairs(handle.events) do
    if event.kind == "lost" then return true end
  end
  return false
end

local function is_allowed(model, call)
  local status <const>, args <const> = call.status, call.args
  if status == "OK" or status == "SKIPPED" then return true end
  if call.verb == "settle" or call.verb == "advance" then return not call.is_whole end
  if MUST_SUCCEED[call.verb] then return false end
  if has(TEMPORARY, status) and not model:is_calm(call.finish) then return true end
  if
    call.verb ~= "stop"
    and model:node_stopping(call) < call.finish
    and has(TEMPORARY .. " ECLOSED ECANCELED", status)
  then
    return true
  end
  if call.result.opening then return false end
  local handle <const> = model.history.by_id[tonumber(args.handle)]
  if
    handle and model:closing(handle) < call.finish and model.closes[handle.id] ~= call
    or handle and model:node_stopping(handle) < call.finish
  then
    if has(TEMPORARY .. " ECLOSED ECANCELED", status) then return true end
  end
  if args.cancel and has("ECANCELED EUNKNOWN", status) then return true end
  if status == "EFULL" and has("publish request gather", call.verb) then
    return model:find("subscribe", function(other)
      return other.args.slow == "block" and other.start < call.finish
        and model.matches(other.args.subject, args.subject)
    end)
  end
  if status == "EFENCED" and call.verb == "release" then -- In Go, this reports that the lock was lost.
    return was_lost(handle) and (not model:is_calm(call.finish) or model:node_stopping(handle) < call.finish)
  end
  if status == "EFENCED" and args.fence and args.fence ~= "" then return true end
  if call.verb == "reshard" and model:find("writer", function(writer) return writer.args.septum == args.name end) then
    return true
  end
  if call.verb == "scan" then return has("ECOMPACTED ITERATOR", status) and was_resharded(model, call) end
  return has(EXPECTED[call.verb], status)
end

-- A handler that has started may continue, and a worker may still start a job that it was taking.
local CONTINUES <const> =
  { ["end"] = true, progress = true, successor = true, pushed = true, lost = true, ended = true }

local function check_callbacks(model, handle)
  local close <const> = model.closes[handle.id]
  if not close or handle.verb == "work" or handle.args.pull or close.status ~= "OK" then return end
  for _, event in ipairs(handle.events) do
    if event.index > close.finish and not CONTINUES[event.kind] then
      return model.report(
        "callback-after-close",
        handle,
        "the event %s follows the close in line %d",
        event.kind,
        close.id
      )
    end
  end
end

-- Drivers mark a result as `in_callback` if they print it on the thread that runs the callbacks.
local function check_completion_order(model, call)
  local close <const> = model.closes[tonumber(call.args.handle)]
  if
    call.verb == "fetch"
    and call.status == "OK"
    and close
    and call.result.in_callback
    and close.result.in_callback
    and close.finish < call.finish
  then
    model.report(
      "completion-after-close",
      call,
      "the call succeeded after the close in line %d had completed",
      close.id
    )
  end
end

return function(model)
  for _, call in ipairs(model.history.calls) do
    if call.completions ~= 1 then
      model.report("completes-once", call, "the call completed %d times", call.completions)
    elseif not is_allowed(model, call) then
      model.report("error-" .. call.verb, call, "the call failed with %s: %s", call.status, call.result.message or "")
    end
    check_callbacks(model, call)
    check_completion_order(model, call)
  end
end
