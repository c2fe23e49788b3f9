-- The rules for watches and write-behind writers (docs/guarantees.md and docs/caching.md).

local STORES_VALUE <const> = { put = true, swap = true, update = true, store_loaded = true }
local MODIFIES <const> = { put = true, swap = true, update = true, append = true, process = true, incr = true }
local DELETES <const> = { del = true, take = true }

local function is_committed(change) return change.result and change.result.status == "OK" end

local function version_of(change)
  return is_committed(change) and change.result.version ~= 0 and change.result.version
end

local function changes_of(model, handle)
  local prefix <const>, by_key <const> = handle.args.prefix or "", {}
  for _, change in ipairs(model.changes) do
    if change.septum.name == handle.args.septum and change.key:sub(1, #prefix) == prefix then
      by_key[change.key] = by_key[change.key] or {}
      table.insert(by_key[change.key], change)
    end
  end
  return by_key
end

-- Every part of a value comes from a write that was not rejected, and one version has one value.
local function is_explained(event, changes)
  local function is_written(part)
    for _, change in ipairs(changes) do
      if
        (change.value or ""):match "^%w+" == part
        and change.call.start < event.index
        and (not change.result or is_committed(change))
      then
        return true
      end
    end
  end
  for part in (event.value or ""):gmatch "v%d+x*" do
    if not is_written(part) then return false end
  end
  for _, change in ipairs(changes) do
    if
      STORES_VALUE[change.verb]
      and version_of(change) == event.version
      and event.value
      and event.value ~= ""
      and event.value ~= change.value
    then
      return false
    end
  end
  return true
end

local function check_watch_events(model, watch, by_key)
  local last_versions <const>, delivered <const>, deletions <const> = {}, {}, {}
  local may_lose_writes <const> = model.septa[watch.args.septum].is_cache and not model:is_calm(model:closed(watch) - 1)
  for _, event in ipairs(watch.events) do
    if event.key and not (by_key[event.key] and is_explained(event, by_key[event.key])) then
      model.report(
        "watch-invents",
        watch,
        "no write explains the event %s of %s at version %d",
        event.kind,
        event.key,
        event.version
      )
    elseif event.key then
      -- The expiry of a key, or the last edit of a collection, shares its version with the next event.
      local last <const> = last_versions[event.key] or { version = 0 }
      if
        (event.version < last.version or event.version == last.version and event.kind == last.kind)
        and not may_lose_writes
      then
        model.report(
          "watch-order",
          watch,
          "the version %d of %s follows the version %d",
          event.version,
          event.key,
          last.version
        )
      end
      last_versions[event.key], delivered[event.key .. event.version] = event, true
      if event.kind == "del" then deletions[event.key] = (deletions[event.key] or 0) + 1 end
    end
  end
  return not may_lose_writes and { last = last_versions, delivered = delivered, deletions = deletions }
end

local function is_deleted(model, septum, instant)
  return model:find("septum_delete", function(call) return call.args.name == septum and call.start < instant end)
end

-- Until a watch is ready, it has no position that its token could name.
local function has_early_token(model, watch)
  local ready = math.huge
  for _, event in ipairs(watch.events) do
    if event.kind == "ready" then ready = math.min(ready, event.index) end
  end
  return model:find("watch_token", function(call)
    return tonumber(call.args.handle) == watch.id and call.start < ready
  end)
end

-- Returns the instant from which the watch must see all changes, or nil if it has reported a gap or has ended.
local function watch_start(model, watch)
  local start
  for _, event in ipairs(watch.events) do
    if event.kind == "ready" then
      local previous <const> = event.resumed and model.history.by_id[tonumber(watch.args.resume)]
      local continues <const> = previous and not has_early_token(model, previous)
      start = math.min(event.index, continues and model:closed(previous) or event.index)
    elseif not event.key and event.index < model:closing(watch) then
      if event.kind == "end" and is_deleted(model, watch.args.septum, event.index) then return start end
      -- A resumed watch can find that its token is too old, since a new replica has no earlier changes.
      if
        event.kind == "end" or model:is_calm(event.index) and (not watch.args.resume or model:is_still(event.index))
      then
        model.report("watch-gap", watch, "the watch reported %s (%s)", event.kind, event.code)
      end
      return nil
    end
  end
  return start
end

local function check_watch(model, watch)
  local by_key <const> = changes_of(model, watch)
  local seen <const>, start <const> = check_watch_events(model, watch, by_key), watch_start(model, watch)
  for key, changes in pairs(seen and start and by_key or {}) do
    local deletions = 0
    for _, change in ipairs(changes) do
      local call <const>, version <const> = change.call, MODIFIES[change.verb] and version_of(change)
      local is_due <const> = model:settled(math.max(call.finish, watch.finish)) < model:closing(watch)
      if
        call.start > start
        and version
        and not seen.delivered[key .. version]
        and (is_due or seen.last[key] and seen.last[key].version > version)
      then
        model.report("watch-misses", watch, "the write of %s in line %d was not delivered", key, call.id)
      end
      if call.start > start and is_due and DELETES[change.verb] and is_committed(change) then
        deletions = deletions + 1
      end
    end
    if deletions > (seen.deletions[key] or 0) then
      model.report("watch-misses", watch, "a deletion of %s was not delivered", key)
    end
  end
end

-- The generator waits until a writer has received the last write of each shard, so the earlier ones have arrived too.
local function check_backlog(model, first, by_key, newest)
  local registered <const> = model:find(
    "writer",
    function(writer) return writer.status == "OK" and model:settled(writer.finish) < model:closing(writer) end
  )
  if not registered or model.septa[first.args.septum].is_cache and not model:is_calm(#model.history.times) then
    return
  end
  for key, changes in pairs(by_key) do
    local sentinel <const> = (by_key[key:match "^%b{}" .. "last"] or {})[1]
    for _, change in ipairs(sentinel and newest[sentinel.key] and changes or {}) do
      local version <const> = MODIFIES[change.verb] and version_of(change)
      if
        version
        and change.call.start > model:settled(registered.finish)
        and change.call.finish < sentinel.call.start
        and (newest[key] or 0) < version
      then
        model.report("write-behind-misses", change.call, "no writer received this or a later change of %s", key)
      end
    end
  end
end

local function check_writers(model)
  local first <const> = model:find("writer", function() return true end)
  local by_key <const>, newest <const> = first and changes_of(model, first), {}
  for writer in model:calls "writer" do
    for _, event in ipairs(writer.events) do
      if not by_key[event.key] or not is_explained(event, by_key[event.key]) then
        model.report("write-behind-invents", writer, "no write explains the change of %s to %s", event.key, event.value)
      end
      if (event.value or ""):find "^L%d+n%d+$" then
        model.report("write-behind-invents", writer, "the writer received the loaded value %s", event.value)
      end
      newest[event.key] = math.max(newest[event.key] or 0, event.version)
    end
  end
  if first then check_backlog(model, first, by_key, newest) end
end

return function(model)
  for watch in model:calls "watch" do
    check_watch(model, watch)
  end
  check_writers(model)
end
