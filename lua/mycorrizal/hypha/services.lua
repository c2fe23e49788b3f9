-- Service discovery: registering services, and finding their instances.

local resources <const> = require "mycorrizal.util.session_resources"
local compat <const> = require "mycorrizal.compat"
local core <const> = require "mycorrizal.core"
local handlers <const> = require "mycorrizal.util.handler"
local known <const> = require "mycorrizal.util.unknown_options"
local lists <const> = require "mycorrizal.util.list_argument"
local msgpack <const> = require "mycorrizal.msgpack"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local check_offer <const> = known("advertise", { "port", "address", "version", "tags", "check" }, { "every" })
local check_lookup <const> = known("a service lookup", { "tag" }, { "timeout" })
local check_watch <const> = known("watch_services", { "tag" })

--- A service instance that this node provides, as `hypha:advertise()` returns it.
---@class myco.service
---@field package reason string? Why the last health check failed.
---@field name string Name of the service.
---@field healthy boolean True while this instance of the service is healthy.
---@field private held userdata?
---@field private checking myco.task?
local Service <const> = {}
compat.add_field_aliases("service.", Service)
Service.__tostring = function(self) return ("service %s"):format(self.name) end

--- One instance of a service, as a lookup returns it.
---@class myco.service_instance
---@field name string Name of the service.
---@field node string Name of the node that provides the instance.
---@field id string ID of the node that provides the instance.
---@field address string The advertised address.
---@field host string? Host part of the address, if the address has the form HOST:PORT.
---@field port integer? The port, if the address has the form HOST:PORT.
---@field version string The advertised version.
---@field tags string[] The advertised tags.

local CHECK_EVERY <const> = "5s"

local function address_of(node, options)
  if options.address then return options.address end
  if not options.port then return nil end
  return ("%s:%d"):format(node.listen:match("^(.*):%d+$"), options.port)
end

local function call_check(self, check)
  local ok, healthy, code = handlers.call(self, check)
  -- A raised error is already logged. A returned message is logged when it changes.
  local reason <const> = not ok and code ~= "ELUA" and code ~= "ECANCELED" and healthy or nil
  if reason and reason ~= self.reason then core.report(("%s: the health check failed: %s"):format(self, reason)) end
  self.reason = reason
  return ok and healthy and true or false
end

-- A function reports health by its result, and a URL by a status from 200 to 399.
local function new_health_check(check)
  if type(check) == "function" then return function(self) return call_check(self, check) end end
  local http <const> = require "mycorrizal.io.http"
  return function()
    local response <const> = http.request("GET", check)
    return response ~= nil and response.status >= 200 and response.status < 400
  end
end

local function watch(self, check, every)
  while self.held do
    self:health(check(self))
    task.sleep(every)
  end
end

--- Offers a service to all nodes until it is closed or the node is gone. With `check`, a URL or a function, the service
--- is offered only while the check passes.
---@param node myco.node
---@param name string
---@param options { port: integer?, address: string?, version: string?, tags: string[]?, check: string|function?,
---  every: number|string? }? port: on the host that the node listens on
---@return myco.service?
---@return string? message
---@return string? code
function M.advertise(node, name, options)
  options = options or {}
  check_offer(options)
  lists.check("tags", options.tags)
  text.duration_ms(options.every or CHECK_EVERY, "every")
  local check <const> = options.check and new_health_check(options.check)
  local held, message, code = core.advertise(
    node.handle, name, address_of(node, options), options.version, table.concat(options.tags or {}, ","))
  if not held then return nil, message, code end
  local self = resources.track(setmetatable({ node = node, name = name, held = held, healthy = true }, Service))
  if check then
    self:health(false)
    self.checking = handlers.start(self, watch, self, check, options.every or CHECK_EVERY)
  end
  return self
end

--- Sets the health of this instance. Lookups do not return unhealthy instances.
---@param healthy boolean True if the instance is healthy.
function Service:health(healthy)
  if not self.held then return end
  self.healthy = healthy
  core.service_health(self.held, healthy)
end

--- Stops advertising the service.
function Service:close()
  resources.untrack(self)
  if self.held then core.release(self.held) end
  self.held = nil
  if self.checking then self.checking:cancel() end
end

Service.__close = Service.close

---@private
function Service:on_node_close() self:close() end

local function read_offers(bytes)
  local offers = msgpack.unpack(bytes)
  for _, offer in ipairs(offers) do
    local host, port = offer.address:match("^%[?([^%]/]-)%]?:(%d+)$")
    offer.host, offer.port = host, math.tointeger(tonumber(port))
  end
  return offers
end

--- Returns all available instances of a service. The first instance differs from call to call.
---@param node myco.node
---@param name string? Name of the service, or nil for all services.
---@param options { tag: string?, timeout: number|string? }?
---@return myco.service_instance[]?
---@return string? message
---@return string? code
function M.lookup(node, name, options)
  check_lookup(options)
  local bytes, message, code = task.await(
    core.lookup, node.handle, name, options and options.tag, text.optional_ms(options, "timeout"))
  if not bytes then return nil, message, code end
  return read_offers(bytes)
end

-- ── Watching ──

--- A watch on the instances of a service, as `hypha:watch_services()` returns it.
---@class myco.service_watch
---@field name string? Name of the watched service.
---@field private handler fun(offers: myco.service_instance[])
---@field private held userdata?
---@field private latest myco.service_instance[]?
---@field private working integer
local Watch <const> = {}
Watch.__index = Watch
Watch.__tostring = function(self) return ("watch of service %s"):format(self.name or "*") end

local function has_news(self) return self.held and self.latest end

-- Calls run one at a time, and only the latest of the changes in between is delivered.
local function work(self)
  while has_news(self) do
    local offers = self.latest
    self.latest = nil
    handlers.notify(self, self.handler, offers)
  end
end

--- Stops the watch. The handler is not called again.
function Watch:close()
  resources.untrack(self)
  if self.held then core.release(self.held) end
  self.held = nil
end

Watch.__close = Watch.close

--- Calls the handler with the list of a service's instances: once initially, and then after every change.
---@param node myco.node
---@param name string? Name of the service, or nil for all services.
---@param handler fun(offers: myco.service_instance[])
---@param options { tag: string? }? `tag` selects the instances that have this tag.
---@return myco.service_watch?
---@return string? message
---@return string? code
function M.watch(node, name, handler, options)
  check_watch(options)
  local self = setmetatable({ node = node, name = name, handler = handler, working = 0 }, Watch)
  local held, message, code = core.service_watch(node.handle, name, options and options.tag, function(bytes)
    self.latest = read_offers(bytes)
    task.serve(self, has_news, work)
  end)
  if not held then return nil, message, code end
  self.held = held
  return resources.track(self)
end

return M
