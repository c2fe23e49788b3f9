-- The subcommands of CLIENT; each as a command of server_commands.lua.

local loop <const> = require "mycorrizal.io.loop"
local reply <const> = require "redis.reply"
local subcommands <const> = require "redis.subcommands"
local tracking <const> = require "redis.tracking"

local OK <const> = reply.text "OK"

local clients <const> = {
  caching = tracking.caching, getredir = tracking.getredir, tracking = tracking.set, trackinginfo = tracking.info,
}

local function is_name(text) return not text:find "[^!-~]" end

local function is_listening(client) return client.channels + client.patterns + client.shards > 0 end

local function line_of(client)
  local flags <const> = (client.queued and "x" or "") .. ((client.waits or client.paused) and "b" or "")
    .. (is_listening(client) and "P" or "") .. (client.tracking ~= "off" and "t" or "")
    .. (client.monitors and "O" or "") .. ("e"):rep(client.no_evict) .. ("T"):rep(client.no_touch)
  return ("id=%d addr=%s name=%s age=%d idle=%d flags=%s db=%d sub=%d psub=%d ssub=%d multi=%d watch=%d qbuf=%d "
    .. "omem=%d cmd=%s user=%s resp=%d lib-name=%s lib-ver=%s"):format(client.id, client.address, client.name,
    client.age, client.idle, flags == "" and "N" or flags, client.database, client.channels, client.patterns,
    client.shards, client.queued or -1, client.watched, client.received, client.unread, client.last or "NULL",
    client.user or "default", client.protocol, client.library, client.library_version)
end

local function is_of_type(client, type) return type:lower() == (is_listening(client) and "pubsub" or "normal") end

function clients.id(_, client) return reply.integer(client.id) end

function clients.getname(_, client)
  return client.name ~= "" and reply.bytes(client.name) or reply.null(client.protocol)
end

function clients.setname(self, client, name)
  if not name or not is_name(name) then
    return reply.error "ERR Client names cannot contain spaces, newlines or special characters."
  end
  self.server:name(client.id, "name", name)
  return OK
end

local LIBRARY <const> = { ["lib-name"] = "library", ["lib-ver"] = "library_version" }

function clients.setinfo(self, client, what, text)
  local place <const> = LIBRARY[(what or ""):lower()]
  if not place or not text then
    return reply.error(("ERR Unrecognized option '%s'"):format((what or ""):sub(1, 64)))
  end
  if not is_name(text) then
    return reply.error(("ERR %s cannot contain spaces, newlines or special characters."):format(what))
  end
  self.server:name(client.id, place, text)
  return OK
end

function clients.info(_, client) return reply.bytes(line_of(client) .. "\n") end

-- All; or TYPE type; or ID id…
function clients.list(self, client, by, ...)
  local lines, is_named = {}, {}
  by = by and by:lower()
  if by and (not ... or by ~= "type" and by ~= "id") then return reply.error "ERR syntax error" end
  for _, id in ipairs { ... } do is_named[id] = true end
  for _, other in ipairs(self.server:clients()) do
    if not by or by == "type" and is_of_type(other, ...) or by == "id" and is_named[tostring(other.id)] then
      lines[#lines + 1] = line_of(other) .. "\n"
    end
  end
  if not self.who:may(client, "read") then lines = { line_of(client) .. "\n" } end
  return reply.bytes(table.concat(lines))
end

local FILTERS <const> = { addr = true, id = true, skipme = true, type = true, user = true }

-- ID id, ADDR address, USER name, TYPE type; or only an address. Which ones it means, and whether it is the old form;
-- nil: a filter is none.
local function chosen(self, client, words)
  local wanted, found = {}, {}
  if #words == 1 then wanted.address = words[1] end
  for i = 1, #words > 1 and #words or 0, 2 do
    if not FILTERS[words[i]:lower()] or not words[i + 1] then return nil end
    wanted[words[i]:lower()] = words[i + 1]
  end
  local address <const> = wanted.address or wanted.addr
  local skips_me <const> = #words > 1 and (wanted.skipme or "yes"):lower() == "yes"
  for _, other in ipairs(self.server:clients()) do
    local is_meant <const> = (not address or other.address == address)
      and (not wanted.id or tostring(other.id) == wanted.id) and (not wanted.user or other.user == wanted.user)
      and (not wanted.type or is_of_type(other, wanted.type))
    if is_meant and not (skips_me and other.id == client.id) then found[#found + 1] = other.id end
  end
  return found, #words == 1
end

function clients.kill(self, client, ...)
  if not ... then return reply.error "ERR syntax error" end
  if not self.who:may(client, "manage") then
    return reply.error "NOPERM CLIENT KILL requires the permission hypha:manage:clients"
  end
  local found <const>, is_old = chosen(self, client, { ... })
  if not found then return reply.error "ERR syntax error" end
  if is_old and not found[1] then return reply.error "ERR No such client" end
  -- Who ends itself still hears that it did.
  loop.defer(function()
    for _, id in ipairs(found) do self.server:kill(id) end
  end)
  return is_old and OK or reply.integer(#found)
end

function clients.unblock(self, client, id, how)
  local number <const>, word <const> = math.tointeger(tonumber(id)), (how or "timeout"):lower()
  if not number then return reply.error "ERR value is not an integer or out of range" end
  if word ~= "timeout" and word ~= "error" then
    return reply.error "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"
  end
  local other <const> = self.server:clients(number)
  if other and other.user ~= client.user and not self.who:may(client, "manage") then
    return reply.error "NOPERM unblocking another user's client requires the permission hypha:manage:clients"
  end
  return reply.integer(self.server:unblock(number, word == "error") and 1 or 0)
end

-- ── Modes ──

local function wrong_arguments(name)
  return reply.error(("ERR wrong number of arguments for 'client|%s' command"):format(name))
end

for _, name in ipairs { "no-evict", "no-touch", "reply" } do
  clients[name] = function(self, client, given, more)
    if not given or more then return wrong_arguments(name) end
    local word <const> = given:lower()
    if word ~= "on" and word ~= "off" and (name ~= "reply" or word ~= "skip") then
      return reply.error "ERR syntax error"
    end
    self.server:mode(client.id, ("%s %s"):format(name, word))
    return name == "reply" and word ~= "on" and "" or OK
  end
end

function clients.pause(self, client, timeout, mode, more)
  if not timeout or more then return wrong_arguments "pause" end
  local ms <const>, word <const> = subcommands.integer(timeout), (mode or "all"):lower()
  if word ~= "all" and word ~= "write" then return reply.error "ERR CLIENT PAUSE mode must be WRITE or ALL" end
  if not ms then return reply.error "ERR timeout is not an integer or out of range" end
  if ms < 0 then return reply.error "ERR timeout is negative" end
  local refusal <const> = self.who:refuse_manager(client, "CLIENT PAUSE")
  if not refusal then self.server:pause(word, ms) end
  return refusal or OK
end

function clients.unpause(self, client, more)
  if more then return wrong_arguments "unpause" end
  local refusal <const> = self.who:refuse_manager(client, "CLIENT UNPAUSE")
  if not refusal then self.server:pause "none" end
  return refusal or OK
end

return clients
