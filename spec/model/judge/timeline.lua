-- What all rules need to know: when faults and operators disturbed the cluster, when it was at rest, and how long nodes
-- and handles lived. An instant is a position in the history.

local programs <const> = require "spec.model.program"

local M <const> = {}

local NEVER <const> = math.huge
local OPERATIONS <const> = { stop = true, drain = true, reshard = true, raft_transfer = true, activate = true }
local CLOSES <const> = { close = true, release = true, sub_drain = true }
-- An advance of this length makes every delay and retry of the generator due.
local LONG_ADVANCE_MS <const> = 50 * 60000

local Model <const> = {
  -- Times differ by this much at most between the history and the cluster. Delays that matter are several minutes long.
  SLACK_MS = 45000,
}
Model.__index = Model

--- Iterates over the calls with one of the verbs in a space-separated list, except those that were not made.
function Model:calls(verbs)
  local index = 0
  return function()
    repeat
      index = index + 1
      local call <const> = self.history.calls[index]
      if not call or (" " .. verbs .. " "):find(" " .. call.verb .. " ", 1, true) and call.status ~= "SKIPPED" then
        return call
      end
    until false
  end
end

--- Returns the first call with one of the verbs for which `test` holds.
function Model:find(verbs, test)
  for call in self:calls(verbs) do
    if test(call) then return call end
  end
end

--- Returns whether a call may have taken effect.
function Model.is_possible(call)
  return not call.result.opening and (call.status == "OK" or call.status == "EUNKNOWN" or not call.status)
end

--- Returns the last instant at which a call can take effect.
function Model.effective_until(call) return call.status == "OK" and call.finish or NEVER end

--- Returns whether no fault happened up to an instant.
function Model:is_calm(instant) return instant < self.first_fault end

--- Returns whether no operator acted either.
function Model:is_still(instant) return instant < self.first_fault and instant < self.first_operation end

--- Returns the first call after an instant that found the whole cluster at rest, with a clock past `ms` if that is
--- given.
function Model:rest_after(instant, ms)
  for _, rest in ipairs(self.rests) do
    if rest.start > instant and (not ms or rest.finish_ms > ms) then return rest end
  end
end

--- Returns the instant by which the background work that began before `instant` is complete.
function Model:settled(instant, ms)
  local rest <const> = self:rest_after(instant, ms)
  return rest and rest.finish or NEVER
end

--- Returns the call that stopped the node of a call, or nil.
function Model:stop_of(call) return call.node and self.stops[call.node .. "/" .. tostring(call.run)] end

function Model:node_stopping(call) return (self:stop_of(call) or { start = NEVER }).start end

--- Returns the first instant, from the given one on, at which a node may be able to reach another.
function Model:reconnected(node, instant)
  local is_isolated = false
  for call in self:calls "cut heal" do
    if call.node == node and not call.args.peer then
      if is_isolated and call.start > instant then return call.start end
      is_isolated = call.verb == "cut" and call.finish < instant
    end
  end
  return instant
end

--- Returns the instant until which a handle is certainly open.
function Model:closing(handle)
  return math.min(self:node_stopping(handle), (self.closes[handle.id] or { start = NEVER }).start)
end

--- Returns the instant from which a handle is certainly closed.
function Model:closed(handle)
  return math.min(
    (self:stop_of(handle) or { finish = NEVER }).finish,
    (self.closes[handle.id] or { finish = NEVER }).finish
  )
end

function Model:is_open_during(handle, from, to)
  return handle.status == "OK" and handle.finish < from and to < self:closing(handle)
end

--- Returns whether a call certainly takes effect before another: it returned first, or one thread started both in
--- order.
function Model.precedes(first, second)
  return first.finish < second.start
    or first.actor == second.actor
      and first.start < second.start
      and first.node == second.node
      and first.run == second.run
      and not first.args.inside
      and not second.args.inside
end

function Model.matches(pattern, subject)
  local expression <const> = pattern:gsub("%.", "%%."):gsub("%*", "[^.]+"):gsub(">", ".+")
  return subject:find("^" .. expression .. "$") ~= nil
end

--- Returns the options with which a septum or stream was created.
function Model:options_of(name)
  local creation <const> = self:find("septum stream", function(call) return call.args.name == name end)
  return programs.spec_options(creation and creation.args.spec)
end

-- `broken` has the nodes that are down, the cut links and the object store, until they are repaired.
local function follow_cluster(model, call, broken)
  local verb <const>, args <const> = call.verb, call.args
  local is_fault = verb == "crash" or verb == "cut" or verb == "store" or verb == "stop" and next(broken) ~= nil
  if verb == "stop" or verb == "crash" then
    broken["node" .. call.node] = call
    model.stops[call.node .. "/" .. call.run] = model:stop_of(call) or call
  elseif verb == "start" then
    broken["node" .. call.node], model.starts[call.node .. "/" .. call.run + 1] =
      call.status ~= "OK" and call or nil, call
  elseif verb == "cut" or verb == "heal" then
    broken["link" .. call.node .. "/" .. (args.peer or "")] = verb == "cut" and call or nil
  elseif verb == "store" then
    broken.store = args.up == "0" and call or nil
  elseif verb == "settle" or verb == "advance" then
    is_fault, call.is_whole = next(broken) ~= nil, next(broken) == nil
    if call.status == "OK" and call.is_whole then table.insert(model.rests, call) end
    if call.status == "OK" and call.is_whole and tonumber(args.ms or 0) >= LONG_ADVANCE_MS then
      model.final_advance = call
    end
  elseif verb == "doctor" then
    call.broken = select(2, next(broken))
  end
  if is_fault then model.first_fault = math.min(model.first_fault, call.start) end
  if OPERATIONS[verb] then model.first_operation = math.min(model.first_operation, call.start) end
end

function M.new(history)
  local model <const> = setmetatable({
    history = history,
    first_fault = history.first_stall or NEVER,
    first_operation = NEVER,
    rests = {},
    stops = {},
    starts = {},
    closes = {},
  }, Model)
  local broken <const> = {}
  for _, call in ipairs(history.calls) do
    follow_cluster(model, call, broken)
    local handle <const> = CLOSES[call.verb] and call.status ~= "SKIPPED" and tonumber(call.args.handle)
    if handle then model.closes[handle] = model.closes[handle] or call end
  end
  return model
end

return M
