-- The rules for locks, elections, barriers and fencing tokens (docs/elections.md and mycorrizal_locks.h).

local NEVER <const> = math.huge

-- Returns the periods in which handles believed that they held a lock or a leadership.
local function collect_tenures(model)
  local tenures <const> = {}
  for handle in model:calls "lock campaign" do
    local tenure
    local function begin(instant, epoch, token)
      tenure = {
        handle = handle, role = handle.verb .. "/" .. handle.args.name, token = token, epoch = epoch, start = instant,
        finish = model:closing(handle), permits = tonumber(handle.args.permits or 1),
      }
      tenures[#tenures + 1] = tenure
    end
    if handle.verb == "lock" and handle.status == "OK" then
      begin(handle.finish, handle.result.epoch, handle.result.token)
    end
    for _, event in ipairs(handle.events) do
      if event.kind == "gained" then begin(event.index, event.epoch, handle.args.name) end
      if event.kind == "lost" and tenure then tenure.finish = math.min(tenure.finish, event.index) end
      if
        event.kind == "lost"
        and handle.verb == "lock"
        and model:is_calm(event.index)
        and event.index < model:closing(handle)
      then
        model.report("lock-lost", handle, "the lock was lost without a fault")
      end
    end
  end
  return tenures
end

-- A former leader's callback can be late, so only the epochs of leaders are compared.
local function check_tenure(model, tenure, tenures)
  local holders = 0
  for _, other in ipairs(tenures) do
    local is_same_node <const> = other.handle.node == tenure.handle.node and other.handle.run == tenure.handle.run
    if other.role == tenure.role and other.start <= tenure.start and other.finish > tenure.start then
      holders = holders + 1
    end
    if
      other ~= tenure
      and other.token == tenure.token
      and other.start < tenure.start
      and (
        other.epoch == tenure.epoch and (tenure.handle.verb == "lock" or not is_same_node)
        or other.epoch > tenure.epoch and other.start < tenure.handle.start and not is_same_node
      )
    then
      model.report(
        "epoch",
        tenure.handle,
        "the epoch %d follows the epoch %d of line %d",
        tenure.epoch,
        other.epoch,
        other.handle.id
      )
    end
  end
  if
    tenure.handle.verb == "lock"
    and holders > tenure.permits
    and model:is_calm(tenure.start)
    and tenure.start < tenure.finish
  then
    model.report("one-holder", tenure.handle, "the lock has %d holders", holders)
  end
end

local function check_refusal(model, call)
  local rivals = 0
  for other in model:calls "lock" do
    local released <const> = other.status == "OK" and model:closed(other) or other.finish
    -- A release reaches the cluster a moment after the call, unless the call waits for that.
    local close <const> = model.closes[other.id]
    local free <const> = close and close.verb == "release" and close.status == "OK" and close.finish
      or model:settled(released)
    if other ~= call and other.args.name == call.args.name and other.start < call.finish and free > call.start then
      rivals = rivals + 1
    end
  end
  local has_waited <const> = tonumber(call.args.wait) >= 10000
  if rivals < tonumber(call.args.permits) and (call.status == "EBUSY" or has_waited) and model:is_calm(call.finish) then
    model.report("lock-refused", call, "the lock had a free permit")
  elseif
    has_waited
    and not model:find(
      "lock",
      function(other)
        return other ~= call
          and other.args.name == call.args.name
          and other.status == "OK"
          and other.args.wait ~= call.args.wait
          and model:closing(other) > call.start
      end
    )
  then
    model.report("lock-stuck", call, "the lock did not become free after all holders had released it")
  end
end

local function parse_token(call)
  local name <const>, epoch <const> = (call.args.fence or ""):match "^(.+):(%d+)$"
  return name, tonumber(epoch)
end

-- Returns the shard, or a part of it, that checks the token of a call.
local function checker_of(call)
  return call.args.septum and call.args.septum .. (call.args.key or call.args.changes):match "%b{}"
    or call.verb == "stream_publish"
      and not call.args.id
      and call.args.stream .. "/" .. (call.args.key or call.args.subject)
end

local function may_be_stale(model, call, tenures, fenced)
  local name <const>, epoch <const> = parse_token(call)
  for _, other in ipairs(fenced) do
    local other_name <const>, other_epoch <const> = parse_token(other)
    if other_name == name and other_epoch > epoch and other.start < call.finish then return true end
  end
  for _, tenure in ipairs(tenures) do
    if tenure.token == name and tenure.epoch == epoch then
      return tenure.handle.verb == "campaign" or tenure.finish < call.finish or not model:is_calm(call.finish)
    end
  end
  return name ~= "custom"
end

local function check_fences(model, tenures)
  local fenced <const> = {}
  for _, call in ipairs(model.history.calls) do
    fenced[#fenced + 1] = parse_token(call) and call or nil
  end
  for _, call in ipairs(fenced) do
    local name <const>, epoch <const> = parse_token(call)
    if call.status == "EFENCED" and not may_be_stale(model, call, tenures, fenced) then
      model.report("fenced-wrongly", call, "the token was current")
    end
    for _, other in ipairs(call.status == "OK" and checker_of(call) and fenced or {}) do
      local other_name <const>, other_epoch <const> = parse_token(other)
      if
        other.status == "OK"
        and other.finish < call.start
        and other_name == name
        and other_epoch > epoch
        and checker_of(other) == checker_of(call)
      then
        model.report("stale-token", call, "the shard had seen the newer token of line %d", other.id)
      end
    end
  end
end

local function check_observer(model, observer, tenures)
  local last_epoch = 0
  for _, event in ipairs(observer.events) do
    if (event.leader or "") ~= "" then
      if event.epoch < last_epoch then
        model.report("epoch", observer, "the epoch %d follows %d", event.epoch, last_epoch)
      end
      last_epoch = event.epoch
      for _, tenure in ipairs(tenures) do
        if
          tenure.token == observer.args.name
          and tenure.epoch == event.epoch
          and "n" .. tenure.handle.node ~= event.leader
        then
          model.report(
            "one-holder",
            observer,
            "the epoch %d has the leaders %s and n%d",
            event.epoch,
            event.leader,
            tenure.handle.node
          )
        end
      end
    end
  end
end

local function check_barrier(model, call)
  local parties = 0
  for other in model:calls "barrier" do
    -- A caller that has timed out leaves the barrier a moment later.
    local left <const> = other.status == "OK" and other.finish
      or model:is_calm(call.finish) and model:settled(other.finish)
      or NEVER
    if other.args.name == call.args.name and other.start < call.finish and left > call.start then
      parties = parties + 1
    end
  end
  if parties < tonumber(call.args.parties) then
    model.report("barrier", call, "only %d parties had arrived", parties)
  end
end

return function(model)
  local tenures <const> = collect_tenures(model)
  for _, tenure in ipairs(tenures) do
    check_tenure(model, tenure, tenures)
  end
  for call in model:calls "lock" do
    if (call.status == "EBUSY" or call.status == "ETIMEDOUT") and model:node_stopping(call) > call.finish then
      check_refusal(model, call)
    end
  end
  for observer in model:calls "observe" do
    check_observer(model, observer, tenures)
  end
  for call in model:calls "barrier" do
    if call.status == "OK" then check_barrier(model, call) end
  end
  check_fences(model, tenures)
end
