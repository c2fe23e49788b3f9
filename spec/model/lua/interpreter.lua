-- Runs the lines of a program in tasks. A verb is `function(args, driver, call)`, and returns the fields of its result,
-- or nil, a message and a code. `args` also has the fields `fence`, `if_version` and `version_min` as the API takes
-- them.

local convert <const> = require "spec.model.lua.convert"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

local VERB_FILES <const> = { "cluster", "keys", "collections", "messages", "streams", "jobs", "coordination" }
local AWAIT_LIMIT_S <const> = 30
local STALL_MS <const> = 500
local UNKNOWN_VERSION <const> = 1 << 40

local Driver <const> = {}
Driver.__index = Driver

--- Creates a driver. `write` receives each line of the history.
function M.new(extra_verbs, write)
  local driver <const> = setmetatable({
    verbs = {},
    write = write,
    nodes = {},
    runs = {},
    stores = setmetatable({}, { __mode = "k" }),
    handles = {},
    results = {},
    tokens = {},
    counts = {},
    used = {},
    actors = {},
    deferred = {},
    running = 0,
  }, Driver)
  for _, name in ipairs(VERB_FILES) do
    for verb, run in pairs(require("spec.model.lua." .. name)) do
      driver.verbs[verb] = run
    end
  end
  for verb, run in pairs(extra_verbs or {}) do
    driver.verbs[verb] = run
  end
  return driver
end

function Driver:record(kind, id, fields)
  local words <const> = {}
  for name, value in pairs(fields or {}) do
    words[#words + 1] = name .. "=" .. (name == "items" and convert.items(value) or convert.text(value))
  end
  table.sort(words)
  table.insert(words, 1, ("%d %s %s"):format(self.now_ms and self.now_ms() or 0, kind, id))
  self.write(table.concat(words, " "))
end

function Driver:note_use(name)
  if not self.used[name] then self:record("used", name) end
  self.used[name] = true
end

--- Returns a proxy of an object that records which methods and options are used. `class` is its name in the reference.
function Driver:api(class, object)
  return setmetatable({}, {
    __index = function(_, method)
      return function(_, ...)
        self:note_use(class .. ":" .. method)
        for _, argument in pairs { ... } do
          for option in pairs(type(argument) == "table" and argument or {}) do
            if type(option) == "string" and option:find "^[%l_]+$" then self:note_use(class .. "." .. option) end
          end
        end
        return object[method](object, ...)
      end
    end,
  })
end

--- Counts the occurrences of a word, for which the verb `await` can wait.
function Driver:count(word)
  self.counts[word] = (self.counts[word] or 0) + 1
  return self.counts[word]
end

--- Returns the letter of a payload that selects what a handler does at this delivery to a group or queue.
function Driver:action(scope, value)
  local name <const>, actions <const> = value:match "^(%w+)!(%a+)"
  if not name then return nil end
  local delivery <const> = self:count(scope .. "/" .. name)
  return actions == "F" and "f" or actions:sub(delivery, delivery)
end

--- Records an event of a handle, and runs the lines that wait for its next callback.
function Driver:event(call, kind, fields)
  fields.kind = kind
  self:record("event", call.id, fields)
  local lines <const> = self.deferred[call.id]
  self.deferred[call.id] = nil
  for _, line in ipairs(lines or {}) do
    -- A line must finish even if it closes the handle and so cancels this task.
    task.shield(self.call_counted, self, line)
  end
end

--- Registers the handle that a call has opened, or passes its failure on.
function Driver:keep(call, class, handle, message, code)
  if not handle then return nil, message, code end
  self.handles[call.id] = { api = self:api(class, handle), object = handle, class = class, args = call.args }
  return {}
end

local function open_store(self, call, class, name)
  local node <const> = call.node
  self.stores[node] = self.stores[node] or {}
  if self.stores[node][name] then return self.stores[node][name] end
  local subsystem <const> = class == "septum" and node.mycel or node.cytoplasm
  local is_open <const>, store <const>, message <const>, code <const> = pcall(subsystem[class], subsystem, name)
  if not is_open then return nil, store, "ECLOSED" end
  self.stores[node][name] = store and self:api(class, store)
  return self.stores[node][name], message, code
end

local function resolve_version(self, reference)
  local result <const> = self.results[tonumber(reference:sub(2))]
  return result and result.version ~= 0 and result.version
end

local function resolve(self, line, resolved)
  local args <const> = setmetatable({}, { __index = line.args })
  if (args.if_version or ""):find "^@" then
    resolved.if_version = resolve_version(self, args.if_version) or UNKNOWN_VERSION
  end
  if args.version_min then args.version_min = resolve_version(self, args.version_min) or 0 end
  args.if_version = resolved.if_version or convert.number(args.if_version)
  if args.fence then
    resolved.fence = args.fence:find "^@" and (self.tokens[tonumber(args.fence:sub(2))] or "") or args.fence
    args.fence = resolved.fence ~= "" and resolved.fence
  end
  args.form, args.timeout = tonumber(args.form) or 0, convert.duration(args.timeout)
  return args
end

-- Records the start of a line, and opens what it needs. Returns a function that runs the rest.
local function start(self, line)
  local verb <const> = self.verbs[line.verb] or error("the Lua driver has no verb " .. line.verb)
  local index <const> = convert.number(line.args.node)
  local resolved <const> = { run = self.runs[index] }
  local call <const> = { id = line.id, index = index, node = self.nodes[index], args = resolve(self, line, resolved) }
  self:record("call", line.id, resolved)
  local is_open, message, code = true, nil, nil
  if line.args.handle then
    call.handle = self.handles[tonumber(line.args.handle)]
    if not call.handle then
      is_open, code = false, "SKIPPED"
    end
  end
  for _, class in ipairs { "septum", "stream" } do
    if is_open and line.args[class] then
      call[class], message, code = open_store(self, call, class, line.args[class])
      is_open = call[class]
    end
  end
  for _, name in ipairs(call.node and { "mycel", "cytoplasm", "jobs", "nodosum", "hypha" } or {}) do
    call[name] = self:api(name, call.node[name])
  end
  return function()
    local result
    if is_open then
      result, message, code = verb(call.args, self, call)
    end
    self.results[line.id] = result
    result = result
      or { status = code or "FAILED", message = message ~= "" and message or nil, opening = not is_open or nil }
    result.status = result.status or "OK"
    self:record("return", line.id, result)
    return result.status, result
  end
end

--- Runs one line, and returns its status and result.
function Driver:call(line) return start(self, line)() end

function Driver:call_counted(line, finish)
  self.running = self.running + 1
  local ok <const>, message <const> = xpcall(finish or function() self:call(line) end, debug.traceback)
  -- A call on a node that the program has closed raises an error.
  local status <const> = not ok and (tostring(message):find("the node is closed", 1, true) and "ECLOSED" or "RAISED")
  if status then
    self:record("return", line.id, { status = status, message = status == "RAISED" and tostring(message) or nil })
  end
  self.running = self.running - 1
end

local function execute(self, line)
  local host <const> = convert.number(line.args.inside)
  if host then
    self.deferred[host] = self.deferred[host] or {}
    table.insert(self.deferred[host], line)
  elseif line.args.nowait then
    task.start(self.call_counted, self, line, start(self, line))
    task.yield()
  else
    self:call_counted(line)
  end
end

local function run_actor(self, actor)
  while actor[1] do
    execute(self, actor[1])
    table.remove(actor, 1)
  end
end

--- Waits until `condition` returns true. Fails after a time that no healthy cluster needs.
function Driver.wait_until(_, condition)
  local deadline <const> = os.time() + AWAIT_LIMIT_S
  while not condition() do
    if os.time() > deadline then return nil, "", "ETIMEDOUT" end
    task.sleep "2ms"
  end
  return {}
end

-- The calls have timeouts of their own, so the runner ends a program that hangs here.
local function join(self)
  for _, actor in pairs(self.actors) do
    while actor[1] do
      task.sleep "2ms"
    end
  end
  self.deferred = {}
  while self.running > 0 do
    task.sleep "2ms"
  end
end

local function report_stalls(self)
  while true do
    local before_ns <const> = uv.hrtime()
    task.sleep "50ms"
    local ms <const> = (uv.hrtime() - before_ns) // 1000000
    if ms > STALL_MS and not self.is_blocking then self:record("stall", ms) end
    self.is_blocking = false
  end
end

function Driver:run(program)
  local stall_task <const> = task.start(report_stalls, self)
  for _, line in ipairs(program) do
    if line.verb == "join" then
      join(self)
    elseif line.actor == 0 then
      execute(self, line)
    else
      local actor <const> = self.actors[line.actor] or {}
      self.actors[line.actor], actor[#actor + 1] = actor, line
      if #actor == 1 then task.start(run_actor, self, actor) end
    end
  end
  join(self)
  stall_task:cancel()
end

--- Stops the cluster. What its handles report meanwhile is no part of the history.
function Driver:close()
  self.write = function() end
  if self.cluster then
    if not self.keeps_data then self.cluster:stop() end
    for _, node in ipairs(self.cluster.nodes) do
      node:close()
    end -- The audit is over, so the result has no meaning.
    self.cluster:close()
  end
end

return M
