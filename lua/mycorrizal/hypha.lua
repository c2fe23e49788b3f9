-- Hypha, this node: what it is, how it does, and the functions of its host.

local channel <const> = require "mycorrizal.channel"
local belongings <const> = require "mycorrizal.belongings"
local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.known"
local services <const> = require "mycorrizal.services"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local check_trace <const> = known("trace", {}, { "septum", "key", "read", "subject", "timeout" })
local check_events <const> = known("events", {}, { "from", "follow" })

--- The local node, available as `node.hypha`: status, events, services, channels and host functions.
---@class myco.hypha
---@field private node myco.node
local Hypha <const> = {}
Hypha.__index = Hypha
Hypha.__tostring = function(self) return ("hypha %s"):format(self.node.name) end

--- A registered function, as `hypha:expose()` returns it.
---@class myco.exposed
---@field private held userdata?
local Exposed <const> = {}
Exposed.__index = Exposed

--- {name, cluster, id, generation, ready, leader, term, commit_index, uptime_ms, version, …}
---@return table?
---@return string? message
---@return string? code
function Hypha:status()
  return self.node:inspect("status")
end

--- {name, kind, help, value} each.
---@return table[]?
---@return string? message
---@return string? code
function Hypha:metrics()
  return self.node:inspect("metrics")
end

--- Every hypha of every septum, with its holders, as this node knows them.
---@return table[]?
---@return string? message
---@return string? code
function Hypha:hyphae()
  return self.node:inspect("hyphae")
end

--- {mesh, role, hub, connections, over_hubs, peers = {{name, path = "direct"|"hubs"|"none", via, …}}, …}: who is linked
--- with this node, and who is reached over which hub.
---@return table?
---@return string? message
---@return string? code
function Hypha:topology()
  return self.node:inspect("topology")
end

local TRACE_READ <const> = 1 -- MYCO_TRACE_READ

--- The way of one operation over the nodes, with times; it changes nothing. Of a write, { septum = "carts", key =
--- "u:7" }, or with `read` of a get: {septum, hypha, level, primary, in_sync, steps = {{step, node, at_ns}, …}}. Of a
--- message, { subject = "orders.7" }: {subject, stream, key, nodes = {{node, answered, took_ns, subscriptions}, …}}.
--- What the steps are says myco_trace_async() in mycorrizal.h.
---@param what { septum: string?, key: string?, read: boolean?, subject: string?, timeout: number|string? }
---@return table?
---@return string? message
---@return string? code
function Hypha:trace(what)
  check_trace(what)
  local flags = what.read and TRACE_READ or 0
  return task.await(core.trace, self.node.handle, not what.subject and what.septum or nil, what.subject or what.key,
    flags, text.optional_ms(what, "timeout"))
end

-- ── Services ──

--- Offers a service to all nodes, until it is closed: see services.lua.
---@param name string
---@param options table?
---@return myco.service?
---@return string? message
---@return string? code
function Hypha:advertise(name, options)
  return services.advertise(self.node, name, options)
end

--- Somebody who offers it now, another each time; nil alone: nobody does.
---@param name string
---@param options { tag: string?, timeout: number|string? }?
---@return myco.offer?
---@return string? message
---@return string? code
function Hypha:lookup(name, options)
  local offers, message, code = services.lookup(self.node, name, options)
  if not offers then return nil, message, code end
  return offers[1]
end

--- All that offer it; without a name all that is offered.
---@param name string?
---@param options { tag: string?, timeout: number|string? }?
---@return myco.offer[]?
---@return string? message
---@return string? code
function Hypha:services(name, options)
  return services.lookup(self.node, name, options)
end

--- Calls the handler with all that offer it, soon and each time that this has changed, until it is closed:
--- hypha:watch_services("http", function(offers) … end, { tag = "eu" }).
---@param name string? nil: every service
---@param handler fun(offers: myco.offer[])
---@param options { tag: string? }?
---@return myco.service_watch?
---@return string? message
---@return string? code
function Hypha:watch_services(name, handler, options)
  return services.watch(self.node, name, handler, options)
end

--- Joins the channel of an application: hypha:channel("shop", function(data, from) … end), then :send(data) to all
--- others, :send(data, "n2") or { "n2", "n3" } to some, :nodes(), :close(). See channel.lua.
---@param name string
---@param handler fun(data: any, from: string)
---@return myco.channel?
---@return string? message
---@return string? code
function Hypha:channel(name, handler)
  return channel.open(self.node, name, handler)
end

-- ── What happens to the cluster ──

--- A cluster event, as `hypha:events()` reports it.
---@class myco.event
---@field sequence integer of this node, from 1 with each start
---@field time_ms integer since 1970, by this node's clock
---@field kind string "member.dead", "election.moved", …
---@field subject string Name of the member, election or septum that the event concerns.
---@field text string a sentence
---@field fields table<string, string|integer> Details that depend on the kind.

local WAITING_MAX <const> = 65536 -- events for one iterator; the oldest give way

local function kept(list, from)
  local at = 0
  return function()
    repeat at = at + 1 until not list[at] or list[at].sequence >= from
    return list[at]
  end
end

local function follow(node, from)
  local queue, first, last, wake = {}, 1, 0, nil
  local held, message, code = core.follow(node.handle, from, function(event)
    last = last + 1
    queue[last] = event
    if last - first >= WAITING_MAX then
      queue[first] = nil
      first = first + 1
    end
    if wake then wake() end
  end)
  if not held then return nil, message, code end
  local closer = setmetatable({}, { __close = function() core.release(held) end })
  return function()
    while first > last do
      task.await(function(callback)
        wake = callback
        return true
      end)
    end
    local event = queue[first]
    queue[first] = nil
    first = first + 1
    return event
  end, nil, nil, closer
end

--- What this node saw happen to the cluster, oldest first, for a `for` loop. `from`: from this number
--- on, -1: only what is to come. `follow`: goes on with what happens from now on, and waits for it.
---@param options { from: integer?, follow: boolean? }?
---@return (fun(): myco.event?)? next
---@return string? message
---@return string? code
---@return table? closing for the loop
function Hypha:events(options)
  check_events(options)
  local from = options and options.from or 0
  if options and options.follow then return follow(self.node, from) end
  local list, message, code = self.node:inspect("events")
  if not list then return nil, message, code end
  return kept(list, from < 0 and math.maxinteger or from)
end

--- Calls a function that the host exposed.
---@param name string
---@param ... any
---@return any result
---@return string? message
---@return string? code
function Hypha:call(name, ...)
  return core.call(self.node.handle, name, { ... })
end

--- The names of what the host exposed.
---@return string[]?
---@return string? message
---@return string? code
function Hypha:functions()
  local names, message, code = core.functions(self.node.handle)
  if not names then return nil, message, code end
  table.sort(names)
  return names
end

--- Offers a function by name to C, Lua and pulse on this node. It must not wait.
---@param name string
---@param fn fun(...): any
---@return myco.exposed?
---@return string? message
---@return string? code
function Hypha:expose(name, fn)
  local held, message, code = core.expose(self.node.handle, name, fn)
  if not held then return nil, message, code end
  return belongings.add(setmetatable({ held = held }, Exposed))
end

--- Takes it back.
function Exposed:close()
  belongings.remove(self)
  if self.held then core.release(self.held) end
  self.held = nil
end

Exposed.__close = Exposed.close

--- The hypha of a node.
---@param node myco.node
---@return myco.hypha
function M.new(node)
  return setmetatable({ node = node }, Hypha)
end

return M
