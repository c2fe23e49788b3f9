-- Speaks with Redis' clients: a database is a septum of one hypha, and every node answers for all keys.

local commands <const> = require "redis.commands"
local core <const> = require "mycorrizal.core"
local databases <const> = require "redis.databases"
local events <const> = require "redis.events"
local loop <const> = require "mycorrizal.io.loop"
local native <const> = require "mycorrizal.native"
local reply <const> = require "redis.reply"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local who <const> = require "redis.who"

local DATABASES_MAX <const> = 64
local USUAL <const> = 16 -- databases of "name*"
local VALUE_MAX <const> = 8 * 1024 * 1024

---@class redis.server
---@field node myco.node
---@field options table
---@field server any of the module in C
---@field native any
---@field names table[] commands
---@field septa string[] their names, by database
---@field who redis.who
---@field address string
---@field since_ms number
---@field value_max integer
---@field events string notify-keyspace-events

-- "shop,sessions" or "redis*": the septa of databases 0, 1, …
local function read_databases(list)
  local names = {}
  for name in list:gmatch "[^,%s]+" do
    local prefix <const> = name:match "^(.+)%*$"
    for i = 0, prefix and USUAL - 1 or -1 do names[#names + 1] = prefix .. i end
    if not prefix then names[#names + 1] = name end
  end
  if not names[1] or #names > DATABASES_MAX then
    return nil, ("option databases names %d septa: 1 to %d can be"):format(#names, DATABASES_MAX), "EINVAL"
  end
  return names
end

local function read_limits(options)
  local limits = {}
  for _, name in ipairs { "timeout", "patience" } do
    local ms <const>, message, code = text.parse_duration(options[name])
    if not ms then return nil, ("option %s: %s"):format(name, message), code end
    limits[name] = ms
  end
  local unread <const>, message = core.size(options.unread)
  if not unread then return nil, "option unread: " .. message, "EINVAL" end
  if options.connections < 1 then return nil, "option connections is less than 1", "EINVAL" end
  limits.unread = unread
  return limits
end

-- ── What the module in C asks ──

local function run(self, id, name, ...)
  local client <const> = self.server:clients(id)
  if client then self.server:answer(id, commands[name:lower()](self, client, ...)) end
end

-- A command that raises is a fault of ours: it is reported, and its client goes on.
local function start(self, id, ...)
  local started <const> = task.start(run, self, id, ...)
  started.on_end[#started.on_end + 1] = function()
    if started.status == "failed" then self.server:answer(id, reply.error "ERR internal error: see the node's log") end
  end
end

-- ── The module ──

local function watch_users(self)
  while true do
    task.sleep "1s"
    self.who:refresh()
  end
end

return {
  name = "redis",
  doc = "Speaks with Redis' clients: databases are septa, and every node answers for all keys.",
  options = {
    listen = {
      type = "string", default = "127.0.0.1:6379", doc = "numeric HOST:PORT; port 0 is any free one, see the log",
    },
    databases = {
      type = "string", default = "redis*",
      doc = "septa of the databases 0, 1, …, with commas between; NAME* is NAME0 to NAME15",
    },
    septum = {
      type = "string", default = "kind=durable types=yes", doc = "options of a septum that is made for a database",
    },
    certificate = { type = "string", default = "", doc = "file in PEM; without one it speaks without TLS" },
    key = { type = "string", default = "", doc = "file in PEM" },
    clients = {
      type = "string", default = "", doc = "file of certificates: only who shows one that these signed gets in",
    },
    everybody = {
      type = "boolean", default = false,
      doc = "while there are no users, clients of other machines may do all, too",
    },
    events = { type = "string", default = "", doc = "what is told of keys, as notify-keyspace-events says it: KEA" },
    connections = { type = "integer", default = 10000, doc = "open at once; one more is refused" },
    timeout = { type = "string", default = "5s", doc = "that a command waits for a primary, before it is refused" },
    unread = {
      type = "string", default = "32MiB", doc = "of replies that a client does not take: then it is read no more",
    },
    patience = { type = "string", default = "60s", doc = "for such a client to take some: then it is closed" },
  },

  start = function(node, options)
    local septa, message, code = read_databases(options.databases)
    if not septa then return nil, message, code end
    local limits <const>, wrong, why = read_limits(options)
    if not limits then return nil, wrong, why end
    local classes <const>, no_classes = events.read(options.events)
    if not classes then return nil, "option events: " .. no_classes, "EINVAL" end
    local host <const>, port <const> = options.listen:match "^%[?(.-)%]?:(%d+)$"
    if not host then return nil, ("option listen: '%s' is no HOST:PORT"):format(options.listen), "EINVAL" end
    local module <const>, missing, missing_code = native.load "redis"
    if not module then return nil, missing, missing_code end
    assert(node:ready "1h")
    local self = {
      node = node, options = options, native = module, names = module.names(), septa = septa,
      since_ms = loop.now_ms(), value_max = VALUE_MAX,
    }
    local calls <const>, ours, handle = core.redis_calls(node.handle)
    if not calls then return nil, ours end
    local function given(name) return options[name] ~= "" and options[name] or nil end
    local on_closed
    self.server, message, code = module.open {
      calls = calls, node = handle, loop = ours, host = host, port = math.tointeger(tonumber(port)),
      certificate = given "certificate",
      key = given "key", clients = given "clients", everybody = options.everybody, connections = options.connections,
      databases = #septa, value = VALUE_MAX, timeout = limits.timeout, patience = limits.patience,
      unread = limits.unread,
      on_command = function(...) start(self, ...) end,
      on_open = function(database, makes) task.start(databases.open, self, database, makes) end,
      on_closed = function() if on_closed then on_closed() end end,
      on_trouble = function(trouble) core.report("redis: " .. trouble) end,
    }
    if not self.server then return nil, message, code end
    for i, name in ipairs(septa) do self.server:database(i - 1, name) end
    assert(events.choose(self, options.events))
    self.address, self.who = self.server:address(), who.new(node, self.server, septa)
    local watching <const> = task.start(watch_users, self)
    core.note("redis", ("listening on %s://%s"):format(given "certificate" and "rediss" or "redis", self.address))
    return {
      address = self.address,
      stop = function()
        watching:cancel()
        task.await(function(callback)
          on_closed = callback
          self.server:close()
          return true
        end)
      end,
    }
  end,
}
