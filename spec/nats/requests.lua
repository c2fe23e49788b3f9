-- A JetStream client for tests, which sends one request at a time.

local json <const> = require "mycorrizal.json"
local plain <const> = require "spec.nats.plain"

local Client <const> = {}
Client.__index = Client

function Client.connect(address)
  local talk <const> = plain.talk(address, '{"verbose":false,"headers":true,"no_responders":true}')
  local self <const> = setmetatable({ talk = talk, inbox = ("_INBOX.%x"):format(math.random(0)) }, Client)
  self:subscribe(self.inbox)
  return self
end

function Client:subscribe(subject)
  self.sid = (self.sid or 0) + 1
  self.talk:ask(("SUB %s %d\r\n"):format(subject, self.sid))
end

-- Answers and skips pings. nats-server sends its first about 2 s after a client connects.
function Client:line()
  local line <const> = assert(self.talk:line())
  if line == "PING\r\n" then return self.talk:send "PONG\r\n" and self:line() end
  return line
end

function Client:receive()
  local line <const> = self:line()
  local header_size <const> = tonumber(line:match "^HMSG.* (%d+) %d+\r\n") or 0
  local body <const> = self.talk:read("^" .. ("."):rep(assert(tonumber(line:match "(%d+)\r\n"), line) + 2))
  local attempt <const>, seq <const>, pending <const> = line:match " %$JS%.ACK%S+%.(%d+)%.(%d+)%.%d+%.%d+%.(%d+) "
  return {
    subject = line:match "MSG (%S+)", reply = line:match " (%$JS%.ACK%S+)", headers = body:sub(1, header_size),
    data = body:sub(header_size + 1, -3), attempt = tonumber(attempt), seq = tonumber(seq), pending = tonumber(pending),
  }
end

function Client:command(subject, data, headers)
  data = type(data) == "table" and (next(data) and json.encode(data) or "") or data or ""
  local block <const> = headers and headers[1] and ("NATS/1.0\r\n%s\r\n\r\n"):format(table.concat(headers, "\r\n"))
  local sizes <const> = block and ("%d %d"):format(#block, #block + #data) or #data
  return ("%sPUB %s %s %s\r\n%s%s\r\n"):format(block and "H" or "", subject, self.inbox, sizes, block or "", data)
end

function Client:send(...) self.talk:send(self:command(...)) end

function Client:request(...)
  self:send(...)
  return self:receive()
end

function Client:publish(...) return assert(json.decode(self:request(...).data)) end

function Client:api(route, data) return self:publish("$JS.API." .. route, data) end

function Client:add_consumer(stream, config)
  return self:api(("CONSUMER.CREATE.%s.%s"):format(stream, config.name), { stream_name = stream, config = config })
end

-- Waits for a full batch, or for a status.
function Client:fetch(stream, consumer, batch, seconds)
  local messages <const> = {}
  self:send(("$JS.API.CONSUMER.MSG.NEXT.%s.%s"):format(stream, consumer),
    { batch = batch, expires = math.floor((seconds or 15) * 1e9) })
  repeat
    local msg <const> = self:receive()
    messages[#messages + 1] = msg.seq and msg
  until #messages == batch or not msg.seq
  return messages
end

function Client:get_direct(name, query)
  local found <const> = {}
  self:send("$JS.API.DIRECT.GET." .. name, query)
  repeat
    local msg <const> = self:receive()
    local seen <const> = { data = msg.data, status = msg.headers:match "^NATS/1.0 ([^\r]+)" }
    for header, value in msg.headers:gmatch "\n([^:]+): ([^\r]*)" do seen[header] = value end
    found[#found + 1], seen["Nats-Time-Stamp"] = seen, nil
  until seen.status or not (query.batch or query.multi_last)
  return found
end

function Client:close() self.talk:close() end
Client.__close = Client.close

return Client
