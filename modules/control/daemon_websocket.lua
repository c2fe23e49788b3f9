-- A daemon's one connection: a WebSocket, over which come the calls that it could also make one by one (see
-- mycorrizal.daemon.link_messages). Whoever answers those answers these.

local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.http"
local loop <const> = require "mycorrizal.io.loop"
local msgpack <const> = require "mycorrizal.msgpack"
local pieces <const> = require "mycorrizal.daemon.link_messages"
local problem <const> = require "control.error_response"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local CALLS_MAX <const> = 256         -- of one daemon, under way; one more is answered 503
local DEAF_MAX <const> = 1024         -- who goes on asking, and does not hear the answers, is cut off
local HELD_MAX <const> = 64 << 20     -- of what all daemons ask
local IDLE_MS <const> = 60000         -- who asks nothing for so long has no use for it
local OVERHEAD <const> = 4096         -- of a call, beside its body

---@class control.lines
---@field private routes control.route[]
---@field private is_known fun(name: string, secret: string): boolean
---@field private open table<control.line, true>
---@field private held integer bytes of calls that did not come whole yet
---@field private size_max integer of a call
---@field private is_timed boolean?
local Lines <const> = {}
Lines.__index = Lines

---@class control.line
---@field private lines control.lines
---@field private socket myco.http.socket
---@field private client string
---@field private calls table<integer, control.line.call>
---@field private count integer of them, and of what is being said
---@field private asked_ms number when it asked last
local Line <const> = {}
Line.__index = Line

---@class control.line.call
---@field parts string[]? nil: it is handled, or was refused
---@field size integer
---@field is_whole boolean?
---@field refusal myco.http.answer?
---@field left fun()? of an answer that waits

local function body_max(route) return text.size_bytes((route.limits or {}).body or "1MiB") end

-- ── Answering ──

local function drop(self, call)
  self.lines.held = self.lines.held - call.size
  call.parts, call.size = nil, 0
end

local function finish(self, id, call)
  if self.calls[id] ~= call then return end
  self.calls[id], self.count, self.asked_ms = nil, self.count - 1, loop.now_ms()
end

local function reply(self, id, call, answer)
  local whole <const>, at = msgpack.pack { answer.status or 200, answer.body or "" }, 1
  while at do
    local message
    message, at = pieces.cut(id, whole, at)
    if not self.socket:send(message) then break end
  end
  finish(self, id, call)
end

-- A request, as it would come on a connection of its own.
local function read(self, asked)
  if type(asked) ~= "table" or type(asked[2]) ~= "string" or type(asked[3]) ~= "string" then return nil end
  local headers <const> = {}
  for name, value in pairs(type(asked[4]) == "table" and asked[4] or {}) do
    headers[tostring(name):lower()] = tostring(value)
  end
  return {
    method = asked[1], path = asked[2], query = {}, headers = headers, params = {}, body = asked[3],
    client = self.client,
  }
end

local function find(self, request)
  local path <const> = request.path:match "^/api/v1(/.*)$"
  for _, route in ipairs(path and self.lines.routes or {}) do
    local params <const> = route[1] == request.method and http.match(route[2], path)
    if params then
      request.params = params
      return route
    end
  end
end

local function answer(self, id, call, give)
  local ok <const>, given = pcall(give)
  if not ok then
    core.report("control: cannot handle a request from a daemon: " .. tostring(given))
    given = problem.new("EIO", "internal error while handling the request: see the node's log", 500)
  end
  if self.calls[id] ~= call then return end -- nobody waits for it any more
  if not given.later then return reply(self, id, call, given) end
  call.left = given.later(function(give_now)
    if self.calls[id] == call then task.start(answer, self, id, call, give_now) end
  end)
end

local function handle(self, id, call)
  if call.refusal then return reply(self, id, call, call.refusal) end
  local asked <const> = table.concat(call.parts)
  drop(self, call)
  local request <const> = read(self, (msgpack.unpack(asked)))
  local route <const> = request and find(self, request)
  answer(self, id, call, function()
    if not request or not route then
      return problem.new("ENOTFOUND", "the requested route does not exist for daemons")
    end
    if #request.body > body_max(route) then return problem.new("ETOOBIG", "the request body is too large") end
    return route[4](request)
  end)
end

-- ── Hearing ──

local function limit_of(lines)
  local most = 0
  for _, route in ipairs(lines.routes) do most = math.max(most, body_max(route)) end
  return most + OVERHEAD
end

local function begin(self, id)
  local call <const> = { parts = {}, size = 0 }
  self.calls[id], self.count, self.asked_ms = call, self.count + 1, loop.now_ms()
  if self.count > CALLS_MAX then
    call.refusal = problem.new("EBUSY", "too many concurrent requests from this daemon: retry later", 503)
  end
  return call
end

local function gather(self, call, bytes)
  if call.refusal then return end
  call.parts[#call.parts + 1], call.size = bytes, call.size + #bytes
  self.lines.held = self.lines.held + #bytes
  if call.size > self.lines.size_max then
    call.refusal = problem.new("ETOOBIG", "the request is too large")
  elseif self.lines.held > HELD_MAX then
    call.refusal = problem.new("EBUSY", "the node is buffering too much request data from daemons: retry later", 503)
  end
  if call.refusal then drop(self, call) end
end

local function forget(self, id)
  local call <const> = self.calls[id]
  if not call then return end
  drop(self, call)
  finish(self, id, call)
  if call.left then call.left() end
end

local function took(self, id)
  self.socket:send(pieces.pack(id, pieces.TOOK))
  self.count = self.count - 1
end

--- A message came.
---@param message string
function Line:take(message)
  local id <const>, kind <const>, bytes <const> = pieces.unpack(message)
  if id and kind == pieces.FORGET then return forget(self, id) end
  local call <const> = id and (self.calls[id] or begin(self, id))
  if not call or call.is_whole or kind > pieces.LAST then return self.socket:finish() end -- no daemon says that
  gather(self, call, bytes)
  call.is_whole = kind == pieces.LAST
  if not call.is_whole then self.count = self.count + 1 end
  if self.count > DEAF_MAX then return self.socket:finish() end
  task.start(call.is_whole and handle or took, self, id, call)
end

--- Nothing more comes.
function Line:over()
  self.lines.open[self] = nil
  for id in pairs(self.calls) do forget(self, id) end
end

-- One timer for all.
local function time(self)
  if self.is_timed or not next(self.open) then return end
  self.is_timed = true
  loop.after(IDLE_MS // 2, function()
    local now <const> = loop.now_ms()
    self.is_timed = false
    for line in pairs(self.open) do
      if line.count == 0 and now - line.asked_ms > IDLE_MS then line.socket:finish() end
    end
    time(self)
  end)
end

--- Strangers get none, who could hold what others need by calls that never come whole. What each may do is judged with
--- each call.
---@param request myco.http.request
---@return myco.http.answer
function Lines:serve(request)
  local client <const> = request.client
  local secret <const> = (request.headers.authorization or ""):match "^Bearer (%S+)$"
  if not secret or not self.is_known(request.params.name, secret) then
    return problem.new("EDENIED", "authentication failed: a daemon must present a valid ticket or invitation token",
      401)
  end
  return { listener = function(socket)
    local line <const> = setmetatable(
      { lines = self, socket = socket, client = client, calls = {}, count = 0, asked_ms = loop.now_ms() }, Line)
    self.open[line] = true
    time(self)
    return line
  end }
end

---@param routes control.route[] what can be asked over it
---@param is_known fun(name: string, secret: string): boolean whether it is a daemon's, or lets one join
---@return control.lines
function M.new(routes, is_known)
  local self <const> = setmetatable({ routes = routes, is_known = is_known, open = {}, held = 0 }, Lines)
  self.size_max = limit_of(self)
  return self
end

return M
