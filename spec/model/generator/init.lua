-- Generates a program from a seed. Each seed draws a subset of the features, their options, and what the operators do.
-- A program consists of a setup, several rounds of concurrent calls, and an audit that reads the final state.

local bindings <const> = require "spec.model.generator.bindings"
local obstacles <const> = require "spec.model.generator.obstacles"
local operators <const> = require "spec.model.generator.operators"
local programs <const> = require "spec.model.program"

local M <const> = {}

-- A feature has `steps`, and optionally `setup`, `occupy` (makes handlers busy just before an operator acts), `restore`
-- (opens handlers for the remaining work) and `audit`.
local FEATURES <const> = {}
for i, name in ipairs { "keys", "caching", "messages", "streams", "jobs", "coordination" } do
  FEATURES[i] = require("spec.model.generator." .. name)
end

local ACTORS <const> = 3
local STEPS_PER_ROUND <const> = 30
-- This is longer than any delay together with all its retries, and far from the TTLs of 10 and 60 minutes.
local FINAL_ADVANCE_MS <const> = 50 * 60000

local Generator <const> = {}
Generator.__index = Generator

--- Returns an integer from `low` to `high` (SplitMix64).
function Generator:between(low, high)
  self.state = self.state + 0x9E3779B97F4A7C15
  local bits = (self.state ~ self.state >> 30) * 0xBF58476D1CE4E5B9
  bits = (bits ~ bits >> 27) * 0x94D049BB133111EB
  return low + ((bits ~ bits >> 31) >> 1) % (high - low + 1)
end

function Generator:chance(percent) return self:between(1, 100) <= percent end

function Generator:pick(list) return #list > 0 and list[self:between(1, #list)] or nil end

--- Returns one of the values in `percent` % of the calls, and otherwise nil. Without values, it returns true.
function Generator:maybe(percent, ...)
  if not self:chance(percent) then return nil end
  return select("#", ...) == 0 or self:pick { ... }
end

--- Like maybe(), for what depends on real time, and so has no place in a sequential program.
function Generator:maybe_racy(percent, ...) return not self.is_sequential and self:maybe(percent, ...) or nil end

--- Returns a word of a spec in `percent` % of the calls, and otherwise "".
function Generator:option(percent, ...) return self:maybe(percent, ...) or "" end

--- Returns a value that is unique in the program. `actions` tells handlers what to do at each delivery.
function Generator:value(prefix, actions, size)
  local id <const> = #self.program + 1
  self.repetition = self.last_value_id == id and self.repetition + 1 or 0
  self.last_value_id = id
  local name <const> = prefix .. id .. ("x"):rep(self.repetition)
  return name .. (actions and "!" .. actions or "") .. (size and "~" .. size or "")
end

--- Returns the size to which a value is padded, or nil.
function Generator:size() return self.value_size and self:maybe(33, self.value_size) or self:maybe(5, 2000, 20000) end

--- Adds a call by the current actor on the current node. Returns nil if the binding lacks the verb.
function Generator:add(verb, args)
  args = not self.without[verb] and bindings.adapt(self.binding, verb, args or {})
  if not args then return nil end
  args.node = args.node or self.node
  args.form = args.form or self:between(0, 5) -- Drivers use it to choose between equivalent functions.
  args.inside, self.inside = self.inside, nil
  local line <const> = programs.add(self.program, self.actor, verb, args)
  if self.is_sequential then self:direct "settle" end
  return line
end

--- Adds a line of the director, which is actor 0.
function Generator:direct(verb, args) return programs.add(self.program, 0, verb, args) end

--- Adds a call that opens a handle. `trigger` adds a call that makes the handle's callback run.
function Generator:open(verb, args, trigger)
  local line <const> = self:add(verb, args)
  if line then
    table.insert(self.handles, { id = line.id, verb = verb, node = self.node, args = args, trigger = trigger })
  end
  return line
end

--- Returns the handles that are probably open, and were opened by `verb`, or by any verb if it is nil.
function Generator:open_handles(verb)
  local found <const> = {}
  for _, handle in ipairs(self.handles) do
    if not handle.is_closed and (not verb or handle.verb == verb) then found[#found + 1] = handle end
  end
  return found
end

--- Closes all handles that a verb has opened. That includes those whose earlier close may have been skipped.
function Generator:close_all(verb)
  for _, handle in ipairs(self.handles) do
    if handle.verb == verb and not (handle.is_closed and self.is_sequential) then self:close(handle) end
  end
end

--- Adds a call on a handle, unless it is nil. A callback may use only the handles of its own node.
function Generator:use(handle, verb, args)
  if not handle then return nil end
  if handle.node ~= self.node then self.inside = nil end
  args = args or {}
  args.handle, args.node = handle.id, handle.node
  return self:add(verb, args)
end

function Generator:close(handle, verb, args)
  if handle and self:use(handle, verb or "close", args) then handle.is_closed = true end
end

--- Returns a fencing token in some calls: that of a lock or an election, which may be stale, or a custom one.
function Generator:fence()
  if not self:chance(12) then return nil end
  local holders <const> = {}
  for _, handle in ipairs(self.handles) do
    if handle.verb == "lock" or handle.verb == "campaign" then holders[#holders + 1] = "@" .. handle.id end
  end
  return self:chance(60) and self:pick(holders) or "custom:" .. #self.program // 40 + self:between(1, 2)
end

--- Returns an explicit timeout in some calls. It is long, so that a slow machine does not reach it.
function Generator:timeout() return self:maybe(15, self.timeout_ms) end

local function run_step(g, step)
  g.actor, g.node = g.is_sequential and 0 or g:between(1, ACTORS), g:between(1, g.nodes)
  local host <const> = g:maybe_racy(20) and g:pick(g:open_handles())
  if not (host and host.trigger) then return step(g) end
  g.node, g.inside = host.node, host.id
  if g:chance(25) then
    g:close(host)
  else
    step(g)
  end
  g.inside = nil
  host.trigger(g)
end

local function close_any(g) g:close(g:pick(g:open_handles())) end

local function choose_features(g, options)
  local chosen <const>, steps <const> = {}, { close_any, close_any }
  for i, feature in ipairs(FEATURES) do
    if options.is_wide or g.is_sequential or g:chance(65) or (i == #FEATURES and #chosen == 0) then
      chosen[#chosen + 1] = feature
      table.move(feature.steps, 1, #feature.steps, #steps + 1, steps)
    end
  end
  for _ = 1, #steps // 20 do
    steps[#steps + 1] = close_any
  end
  return chosen, steps
end

local function run_hooks(g, features, name)
  g.actor = 0
  for _, feature in ipairs(features) do
    g.node = g:between(1, g.nodes)
    if feature[name] then feature[name](g) end
  end
end

local function run_round(g, features, steps, count, operation)
  if operation then run_hooks(g, features, "occupy") end
  for _ = 1, count do
    run_step(g, g:pick(steps))
    -- The pauses spread the calls over the time that the operation takes.
    if operation then programs.add(g.program, g.actor, "sleep", { ms = g:between(0, 80) }) end
  end
  if operation then operation(g) end
  g:direct "join"
  g:direct "settle"
  if g:chance(15) and not g.keeps_time then g:direct("advance", { ms = 25 * 60000 }) end
end

--- Returns a program. The options are:
---
--- - `seed`, and `binding`, which is a name from generator/bindings.lua.
--- - `steps` (default: 120), `nodes` (default: 3), and `cluster`, which has further arguments of the first line.
--- - `is_wide`: the program uses all features, and no operator slows it down.
--- - `is_sequential`: one actor waits after each call until the cluster is at rest, so the results are deterministic.
--- - `value_size`: the size of a third of the values.
--- - `keeps_time`: the program does not advance the clock.
--- - `without`: a set of verbs to leave out.
--- - `known_failures`: the names of the failures that the program avoids.
function M.generate(options)
  local g <const> = setmetatable({
    state = options.seed,
    binding = options.binding,
    nodes = options.nodes or 3,
    is_sequential = options.is_sequential,
    keeps_time = options.keeps_time,
    without = options.without or {},
    value_size = options.value_size,
    known_failures = options.known_failures or {},
    handles = {},
    program = { inventory = { septa = {}, streams = {}, queues = {}, schedules = {}, writers = {} } },
  }, Generator)
  g.inventory, g.is_wide = g.program.inventory, options.is_wide
  local features <const>, steps <const> = choose_features(g, options)
  local operations <const> = operators.start_cluster(g, options)
  run_hooks(g, FEATURES, "setup")
  g:direct "settle"
  local count <const> = options.steps or 120
  for first = 1, count, STEPS_PER_ROUND do
    run_round(g, features, steps, math.min(STEPS_PER_ROUND, count - first + 1), table.remove(operations, 1))
  end
  run_hooks(g, FEATURES, "restore")
  g:direct "settle"
  if not g.keeps_time then g:direct("advance", { ms = FINAL_ADVANCE_MS }) end
  run_hooks(g, features, "audit")
  g:direct "settle"
  for _, handle in ipairs(g:open_handles()) do
    g:close(handle)
  end
  if not g.is_sequential then obstacles.add(g) end
  return g.program
end

return M
