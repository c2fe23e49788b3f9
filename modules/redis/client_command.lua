-- The subcommands of CLIENT. The handlers have the signature that server_commands.lua describes.

local loop <const> = require "mycorrizal.io.loop"
local reply <const> = require "redis.reply"
local subcommands <const> = require "redis.subcommands"
local client_tracking <const> = require "redis.client_tracking"

local OK_REPLY <const> = reply.text "OK"

local handlers <const> = {}

local function is_valid_name(text) return not text:find "[^!-~]" end

local function is_subscriber(client) return client.channels + client.patterns + client.shards > 0 end

local function last_command_name(client)
  local defined <const> = subcommands.defined[client.last]
  return defined and defined[client.subcommand] and client.last .. "|" .. client.subcommand or client.last or "NULL"
end

local function format_client(client)
  local flags <const> = (client.queued and "x" or "") .. ((client.waits or client.paused) and "b" or "")
    .. (is_subscriber(client) and "P" or "") .. (client.tracking ~= "off" and "t" or "")
    .. (client.monitors and "O" or "") .. ("e"):rep(client.no_evict) .. ("T"):rep(client.no_touch)
  return ("id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d sub=%d psub=%d ssub=%d multi=%d watch=%d "
    .. "qbuf=%d omem=%d cmd=%s user=%s redir=%d resp=%d lib-name=%s lib-ver=%s tot-cmds=%d"):format(client.id,
    client.address, client.local_address, client.fd, client.name,
    client.age, client.idle, flags == "" and "N" or flags, client.database, client.channels, client.patterns,
    client.shards, client.queued or -1, client.watched, client.received, client.unread, last_command_name(client),
    client.user or "default", client.tracking == "off" and -1 or client.redirect, client.protocol, client.library,
    client.library_version, client.commands)
end

local function is_of_type(client, type) return type:lower() == (is_subscriber(client) and "pubsub" or "normal") end

function handlers.id(_, client) return reply.integer(client.id) end

function handlers.getname(_, client)
  return client.name ~= "" and reply.bytes(client.name) or reply.null(client.protocol)
end

function handlers.setname(self, client, name)
  if not is_valid_name(name) then
    return reply.error "ERR Client names cannot contain spaces, newlines or special characters."
  end
  self.server:name(client.id, "name", name)
  return OK_REPLY
end

local FIELD_BY_ATTRIBUTE <const> = { ["lib-name"] = "library", ["lib-ver"] = "library_version" }

function handlers.setinfo(self, client, attribute, text)
  local field <const> = FIELD_BY_ATTRIBUTE[attribute:lower()]
  if not field then return reply.error(("ERR Unrecognized option '%s'"):format(attribute:sub(1, 64))) end
  if not is_valid_name(text) then
    return reply.error(("ERR %s cannot contain spaces, newlines or special characters."):format(attribute))
  end
  self.server:name(client.id, field, text)
  return OK_REPLY
end

function handlers.info(self, client) return reply.bytes(format_client(self.server:clients(client.id)) .. "\n") end

-- CLIENT LIST [TYPE type | ID id ...]
function handlers.list(self, client, filter, ...)
  local lines, is_requested = {}, {}
  filter = filter and filter:lower()
  if filter and (not ... or filter ~= "type" and filter ~= "id") then return reply.error "ERR syntax error" end
  for _, id in ipairs { ... } do is_requested[id] = true end
  for _, other_client in ipairs(self.server:clients()) do
    if not filter or filter == "type" and is_of_type(other_client, ...)
        or filter == "id" and is_requested[tostring(other_client.id)] then
      lines[#lines + 1] = format_client(other_client) .. "\n"
    end
  end
  if not self.auth:may(client, "read") then lines = { format_client(client) .. "\n" } end
  return reply.bytes(table.concat(lines))
end

local FILTERS <const> = { addr = true, id = true, laddr = true, maxage = true, skipme = true, type = true, user = true }

-- Returns the IDs of the clients that the arguments of CLIENT KILL select, and whether the arguments use Redis' old
-- syntax (a single address). Returns nil if a filter is invalid.
local function select_clients(self, client, args)
  local filters, ids = {}, {}
  if #args == 1 then filters.address = args[1] end
  for i = 1, #args > 1 and #args or 0, 2 do
    if not FILTERS[args[i]:lower()] or not args[i + 1] then return nil end
    filters[args[i]:lower()] = args[i + 1]
  end
  local max_age_s <const> = subcommands.parse_integer(filters.maxage or "0")
  if not max_age_s or filters.maxage and max_age_s < 1 then return nil end
  local address <const> = filters.address or filters.addr
  local skips_me <const> = #args > 1 and (filters.skipme or "yes"):lower() == "yes"
  for _, other in ipairs(self.server:clients()) do
    local is_match <const> = (not address or other.address == address)
      and (not filters.id or tostring(other.id) == filters.id) and (not filters.user or other.user == filters.user)
      and (not filters.laddr or other.local_address == filters.laddr) and other.age >= max_age_s
      and (not filters.type or is_of_type(other, filters.type))
    if is_match and not (skips_me and other.id == client.id) then ids[#ids + 1] = other.id end
  end
  return ids, #args == 1
end

function handlers.kill(self, client, ...)
  if not self.auth:may(client, "manage") then
    return reply.error "NOPERM CLIENT KILL requires the permission hypha:manage:clients"
  end
  local client_ids <const>, is_old_form = select_clients(self, client, { ... })
  if not client_ids then return reply.error "ERR syntax error" end
  if is_old_form and not client_ids[1] then return reply.error "ERR No such client" end
  for _, id in ipairs(client_ids) do self.server:stop_reading(id) end
  -- Deferring the kill lets a client that kills itself still receive the reply.
  loop.defer(function()
    for _, id in ipairs(client_ids) do self.server:kill(id) end
  end)
  return is_old_form and OK_REPLY or reply.integer(#client_ids)
end

function handlers.unblock(self, client, id, mode)
  local client_id <const>, mode_name <const> = math.tointeger(tonumber(id)), (mode or "timeout"):lower()
  if not client_id then return reply.error "ERR value is not an integer or out of range" end
  if mode_name ~= "timeout" and mode_name ~= "error" then
    return reply.error "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"
  end
  local other_client <const> = self.server:clients(client_id)
  if other_client and other_client.user ~= client.user and not self.auth:may(client, "manage") then
    return reply.error "NOPERM unblocking another user's client requires the permission hypha:manage:clients"
  end
  return reply.integer(self.server:unblock(client_id, mode_name == "error") and 1 or 0)
end

for _, name in ipairs { "no-evict", "no-touch", "reply" } do
  handlers[name] = function(self, client, argument)
    local mode_word <const> = argument:lower()
    if mode_word ~= "on" and mode_word ~= "off" and (name ~= "reply" or mode_word ~= "skip") then
      return reply.error "ERR syntax error"
    end
    self.server:mode(client.id, ("%s %s"):format(name, mode_word))
    return name == "reply" and mode_word ~= "on" and "" or OK_REPLY
  end
end

function handlers.pause(self, client, timeout, mode)
  local timeout_ms <const>, word <const> = subcommands.parse_integer(timeout), (mode or "all"):lower()
  if word ~= "all" and word ~= "write" then return reply.error "ERR CLIENT PAUSE mode must be WRITE or ALL" end
  if not timeout_ms then return reply.error "ERR timeout is not an integer or out of range" end
  if timeout_ms < 0 then return reply.error "ERR timeout is negative" end
  if timeout_ms > math.maxinteger - math.ceil(loop.wall_ms()) then return reply.error "ERR timeout is out of range" end
  local error_reply <const> = self.auth:deny_unless_manager(client, "CLIENT PAUSE")
  if not error_reply then self.server:pause(word, timeout_ms) end
  return error_reply or OK_REPLY
end

function handlers.unpause(self, client)
  local error_reply <const> = self.auth:deny_unless_manager(client, "CLIENT UNPAUSE")
  if not error_reply then self.server:pause "none" end
  return error_reply or OK_REPLY
end

---@type redis.subcommands
return {
  caching = {
    min = 1, max = 1, run = client_tracking.caching, doc = " YES|NO: Track or skip the next command's keys.",
  },
  getname = { max = 0, run = handlers.getname, doc = ": Return the connection's name." },
  getredir = { max = 0, run = client_tracking.getredir, doc = ": Return the client that receives the invalidations." },
  id = { max = 0, run = handlers.id, doc = ": Return the connection's ID." },
  info = { max = 0, run = handlers.info, doc = ": Describe this connection." },
  kill = { min = 1, run = handlers.kill, doc = " ID|ADDR|LADDR|USER|TYPE|MAXAGE|SKIPME <value> ...: Close clients." },
  list = { run = handlers.list, doc = " [TYPE <type> | ID <id> ...]: Describe the clients of this node." },
  ["no-evict"] = { min = 1, max = 1, run = handlers["no-evict"], doc = " ON|OFF: Set a flag that has no effect." },
  ["no-touch"] = { min = 1, max = 1, run = handlers["no-touch"], doc = " ON|OFF: Do not count reads as accesses." },
  pause = { min = 1, max = 2, run = handlers.pause, doc = " <ms> [WRITE|ALL]: Hold the commands of all clients." },
  reply = { min = 1, max = 1, run = handlers.reply, doc = " ON|OFF|SKIP: Enable or suppress replies." },
  setinfo = { min = 2, max = 2, run = handlers.setinfo, doc = " LIB-NAME|LIB-VER <text>: Name the client library." },
  setname = { min = 1, max = 1, run = handlers.setname, doc = " <name>: Name the connection." },
  tracking = {
    min = 1, run = client_tracking.set_tracking,
    doc = " ON|OFF [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN|OPTOUT] [NOLOOP]: Request invalidations.",
  },
  trackinginfo = { max = 0, run = client_tracking.tracking_info, doc = ": Return the connection's tracking settings." },
  unblock = { min = 1, max = 2, run = handlers.unblock, doc = " <id> [TIMEOUT|ERROR]: End a blocking command." },
  unpause = { max = 0, run = handlers.unpause, doc = ": End CLIENT PAUSE." },
}
