-- Talks to a node's admin server: requests go out, parts and replies come back by their id.

local files <const> = require "mycorrizal.io.directory"
local frame <const> = require "mycorrizal.io.admin_frame"
local intake <const> = require "mycorrizal.util.byte_reader"
local paths <const> = require "mycorrizal.io.path"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

---@class pulse.client
---@field address string
---@field private stream myco.io.stream|myco.tunnel
---@field private waiting table<integer, { done: fun(reply: table), on_part: fun(part: table)? }>
---@field private last_id integer
---@field private running integer? of the last request
---@field private ended string? why
---@field private has_answered boolean?
local Client <const> = {}
Client.__index = Client

-- ── Which node ──

local function only_live_socket()
  local sockets, live = files.node_sockets("."), {}
  for _, path in ipairs(sockets) do
    local connected = stream.connect(path)
    if connected then
      connected:close()
      live[#live + 1] = path
    end
  end
  if #live == 1 then return live[1] end
  if #live > 1 then
    return nil,
      ("several nodes are running in this directory; pass --connect with one of: %s"):format(table.concat(live, " "))
  end
  local stale = #sockets > 0 and (" (no response at %s)"):format(table.concat(sockets, " ")) or ""
  return nil, ("no running node found in this directory%s; pass --connect HOST:PORT or --connect PATH, or set "
    .. "PULSE_CONNECT"):format(stale)
end

--- The address that was given, that of the environment, or the only node's below this folder.
---@param given string?
---@return string? address
---@return string? message
function M.find_address(given)
  given = given or os.getenv("PULSE_CONNECT")
  if given and given ~= "" then return given end
  return only_live_socket()
end

-- ── Requests ──

local function end_all(self, message)
  self.ended = message
  for _, waiting in pairs(self.waiting) do waiting.done({ error = message, code = "ENOTCONN" }) end
  self.waiting = {}
end

local function send(self, message)
  local bytes, why, code = frame.encode(message)
  if not bytes then return nil, why, code end
  return self.stream:send(bytes)
end

local function append(list, page) return table.move(page, 1, #page, #list + 1, list) end

-- A long list arrives in pages, and the final reply has its last rows.
local function prepend_pages(waiting, reply)
  local holder, field = reply.result or reply, reply.result and "value" or "document"
  if waiting.rows then holder[field] = append(waiting.rows, holder[field]) end
  if waiting.table_rows then holder.rows = append(waiting.table_rows, holder.rows) end
end

local function receive(self, message)
  local waiting = self.waiting[message.id]
  if message.id == 0 then return end_all(self, message.error) end
  if not waiting then return end
  if message.done or message.error then
    self.waiting[message.id] = nil
    if message.done then prepend_pages(waiting, message) end
    waiting.done(message)
  elseif message.page then
    waiting.rows = append(waiting.rows or {}, message.page)
  elseif message.table_page then
    waiting.table_rows = append(waiting.table_rows or {}, message.table_page)
  elseif message.confirm then -- on_part() has returned for all earlier parts.
    send(self, { id = message.id, op = "feed", bytes = "" })
  elseif waiting.on_part then
    waiting.on_part(message)
  end
end

-- The port for other nodes takes pulse for one that speaks wrongly.
local function why_ended(self, ended)
  local message = ("the node closed the connection (%s)"):format(ended)
  if self.has_answered or paths.normalize(self.address):find("/", 1, true) then return message end
  return message .. "; check that this is the node's --admin port, not its --listen port"
end

local function read_all(self)
  local reader = frame.reader()
  while true do
    local bytes, ended = self.stream:read()
    if not bytes then return end_all(self, self.ended or why_ended(self, ended)) end
    self.has_answered = true
    reader:feed(bytes)
    local message, why = reader:next()
    while message do
      receive(self, message)
      message, why = reader:next()
    end
    if why then return end_all(self, "invalid response from the node: " .. why) end
  end
end

--- A client of the admin server at the other end of a stream.
---@param address string
---@param connected myco.io.stream|myco.tunnel
---@return pulse.client
function M.over(address, connected)
  local self = setmetatable({ address = address, stream = connected, waiting = {}, last_id = 0 }, Client)
  task.start(read_all, self)
  return self
end

local credential

--- What is shown to each node that is connected to from now on.
---@param path string? of a file with one line; default: $PULSE_TOKEN
---@return true?
---@return string? message
function M.use_token(path)
  if (path or os.getenv "PULSE_TOKEN" or "") == "" then return true end
  local message
  credential, message = text_file.read_token(path)
  if not credential then return nil, message end
  return true
end

-- Sends it; done(reply) is called once, on_part(part) for what comes before.
local function start(self, message, done, on_part)
  self.last_id = self.last_id + 1
  message.id = self.last_id
  if message.op == "inspect" or message.op == "command" then message.paged = "rows" end
  self.waiting[message.id] = { done = done, on_part = on_part }
  local sent, why, code = send(self, message)
  if not sent then self.waiting[message.id] = nil end
  return sent and message.id, why, code
end

--- Sends a request and waits for the reply; on_part(part) is called for what comes before it.
---@param message table
---@param on_part fun(part: table)?
---@param in_background boolean? Client:cancel() does not apply to this request.
---@return table? reply
---@return string? message
---@return string? code
---@return string? traceback of code that was evaluated
function Client:request(message, on_part, in_background)
  if self.ended then return nil, self.ended, "ENOTCONN" end
  local reply, why, code = task.await(function(callback)
    local id, wrong, number = start(self, message, callback, on_part)
    if id and not in_background then self.running = id end
    return id, wrong, number
  end)
  if not reply then return nil, why, code end
  if reply.error then return nil, reply.error, reply.code, reply.traceback end
  return reply
end

--- Shows none any more.
function M.forget_token()
  credential = nil
end

--- Connects, and logs in when there is a token.
---@param address string
---@return pulse.client?
---@return string? message
---@return string? code
function M.connect(address)
  local connected, message, code = stream.connect(address)
  if not connected then return nil, message, code end
  local self = M.over(address, connected)
  local known = true ---@type any
  if credential then known, message, code = self:request({ op = "login", credential = credential }) end
  if known then return self end
  self:close()
  return nil, message, code
end

--- Asks the node to end a request: that of `id`, or the one that was sent last.
---@param id integer?
function Client:cancel(id)
  id = id or self.running
  if id then send(self, { id = id, op = "cancel" }) end
end

-- ── Requests that talk ──

---@class pulse.way bytes to a request, and from it
---@field reply table? the final reply, once the request has ended
---@field private client pulse.client
---@field private intake myco.intake
---@field private id integer
local Way <const> = {}
Way.__index = Way

function Way:read()
  return self.intake:read()
end

function Way:send(bytes)
  for piece in intake.pieces(bytes) do
    local sent, message, code = send(self.client, { id = self.id, op = "feed", bytes = piece })
    if not sent then return nil, message, code end
  end
  return 0
end

function Way:close()
  self.client:cancel(self.id)
  self.intake:finish("closed")
end

--- Sends a request that goes on, and talks: once it says that it is open.
---@param request table
---@return pulse.way?
---@return string? message
---@return string? code
function Client:talk(request)
  if self.ended then return nil, self.ended, "ENOTCONN" end
  local way = setmetatable({ client = self, intake = intake.new() }, Way)
  local first = task.await(function(callback)
    local function done(reply)
      way.reply = reply
      way.intake:finish(reply.error or "the request has ended")
      callback(reply)
    end
    local message, code
    way.id, message, code = start(self, request, done, function(part)
      if part.bytes then way.intake:put(part.bytes) else callback(part) end
    end)
    return way.id, message, code
  end)
  if not first then return nil, self.ended, "ENOTCONN" end
  if first.error then return nil, first.error, first.code end
  return way
end

-- ── Other nodes, by way of this one ──

--- A client of another member, by way of this node: it ends with this one.
---@param id string of the member
---@return pulse.client?
---@return string? message
---@return string? code
function Client:through(id)
  local way <const>, message, code = self:talk { op = "tunnel", to = id }
  if not way then return nil, message, code end
  return M.over(id, way --[[@as any]])
end

-- Another process may listen at the address by now, or on another machine.
local function greet(self, id)
  local hello, message, code = self:request({ op = "hello" })
  if hello and (not id or hello.node == id) then return self, hello end
  self:close()
  if hello then message, code = ("a different node, %s, responded at that address"):format(hello.name), "ENOTFOUND" end
  return nil, message, code
end

--- A client of a member, and who it is: connected to its own address where that leads to it, so that it outlives this
--- one; else by way of this node.
---@param member { id: string, admin: string? }
---@return pulse.client?
---@return table|string hello or a message
---@return string? code
function Client:reach(member)
  local direct = (member.admin or "") ~= "" and M.connect(member.admin)
  local found, hello = nil, nil
  if direct then found, hello = greet(direct, member.id) end
  if found then return found, hello end
  local there, message, code = self:through(member.id)
  if not there then return nil, message, code end
  return greet(there, member.id)
end

--- Whether it is connected, and no answer is to come.
---@return boolean
function Client:is_idle() return not self.ended and next(self.waiting) == nil end

--- Hangs up.
function Client:close()
  self.stream:close()
end

return M
