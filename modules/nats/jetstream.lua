-- Routes and authorizes JetStream API requests, which any node can serve. A client's requests start in order, and then
-- run concurrently. A response goes only to the requesting client's subscriptions that match the reply subject.

local Catalog <const> = require "nats.catalog"
local advisories <const> = require "nats.advisories"
local api_errors <const> = require "nats.api_errors"
local consumer_api <const> = require "nats.consumer_api"
local consumer_info <const> = require "nats.consumer_info"
local consumer_registry <const> = require "nats.consumer_registry"
local core <const> = require "mycorrizal.core"
local direct_get <const> = require "nats.direct_get"
local jetstream_permissions <const> = require "mycorrizal.permissions.jetstream"
local json <const> = require "mycorrizal.json"
local schedules <const> = require "nats.schedules"
local stream_api <const> = require "nats.stream_api"
local task <const> = require "mycorrizal.task"
local wire <const> = require "nats.wire"

local finally <const> = api_errors.finally

local PERMISSION_CACHE_MAX <const> = 16384
local CLEANUP_INTERVAL_TICKS <const> = 10

---@class nats.route
---@field run fun(request: nats.request, ...: string): table? Receives the subject's tokens after the stream's name.
---@field permission "read"|"write"|"manage"|nil Required on the stream. It is nil if the subject names no stream.
---@field type string? The type of the JSON response. Without one, errors are sent as status headers.
---@field is_frequent boolean? The request reads, writes or acknowledges messages, so it may use the cached stream.
---@field may_be_absent boolean? The stream does not have to exist.

---@type table<string, nats.route>
local ROUTES <const> = {
  ["API.INFO"] = { run = stream_api.account_info, type = "account_info" },
  ["API.STREAM.NAMES"] = { run = stream_api.names, type = "stream_names" },
  ["API.STREAM.LIST"] = { run = stream_api.list, type = "stream_list" },
  ["API.STREAM.CREATE"] = { run = stream_api.create, type = "stream_create", may_be_absent = true },
  ["API.STREAM.UPDATE"] = { run = stream_api.update, type = "stream_update" },
  ["API.STREAM.DELETE"] = { run = stream_api.delete, type = "stream_delete" },
  ["API.STREAM.PURGE"] = { run = stream_api.purge, type = "stream_purge" },
  ["API.STREAM.INFO"] = { run = stream_api.info, type = "stream_info" },
  ["API.STREAM.MSG.DELETE"] = { run = stream_api.delete_message, type = "stream_msg_delete" },
  ["API.STREAM.MSG.GET"] = { run = stream_api.get, type = "stream_msg_get", is_frequent = true },
  ["API.DIRECT.GET"] = { run = direct_get.handle_request, is_frequent = true },
  ["API.CONSUMER.CREATE"] = { run = consumer_api.create, type = "consumer_create" },
  ["API.CONSUMER.DURABLE.CREATE"] = { run = consumer_api.create_durable, type = "consumer_create" },
  ["API.CONSUMER.DELETE"] = { run = consumer_api.delete, type = "consumer_delete" },
  ["API.CONSUMER.PAUSE"] = { run = consumer_api.pause, type = "consumer_pause" },
  ["API.CONSUMER.RESET"] = { run = consumer_api.reset, type = "consumer_reset" },
  ["API.CONSUMER.UNPIN"] = { run = consumer_api.unpin, type = "consumer_unpin" },
  ["API.CONSUMER.INFO"] = { run = consumer_info.info, type = "consumer_info" },
  ["API.CONSUMER.NAMES"] = { run = consumer_info.names, type = "consumer_names" },
  ["API.CONSUMER.LIST"] = { run = consumer_info.list, type = "consumer_list" },
  ["API.CONSUMER.MSG.NEXT"] = { run = consumer_api.forward_to_consumer, is_frequent = true },
  ["ACK"] = { run = consumer_api.forward_to_consumer, is_frequent = true },
  ["FC"] = { run = consumer_api.forward_to_consumer, is_frequent = true },
}
for name, route in pairs(ROUTES) do
  local permission <const> = jetstream_permissions[name]
  assert(permission ~= nil, "internal error: no permission is defined for one of the JetStream request types")
  route.permission = permission or nil
end
local KV_PUT_ROUTE <const> = {
  run = stream_api.put, permission = jetstream_permissions["$KV"] or nil, type = "pub_ack", is_frequent = true,
}
local SCHEDULE_ROUTE <const> = { run = schedules.publish, type = "pub_ack" }
local UNKNOWN_ROUTE <const> = {
  run = function(request)
    api_errors.raise("bad_request", "the JetStream request %.99s is not supported", request.subject)
  end,
  type = "error",
}

---@class nats.jetstream
---@field node myco.node
---@field server any The server object of the C module.
---@field catalog nats.catalog
---@field registry nats.consumer_registry
---@field identity_of fun(name: string, since: integer): myco.who
---@field buckets "auto"|"septum"|"stream" the form of new buckets
---@field unread_max integer the option `unread`, in bytes
---@field private counts { total: integer, errors: integer }
---@field scheduler myco.worker? runs message schedules
---@field private queues table<integer, nats.request[]> The requests that have not started yet, by client.
---@field private tasks table<myco.task, true>
---@field private permission_cache table<string, boolean>
---@field private permission_cache_size integer
---@field private access_version integer? The version of the users and roles for which the cache is valid.
---@field private exhausted_subscription myco.subscription?
---@field private last_error string? The last error that was logged.
local JetStream <const> = {}
JetStream.__index = JetStream

local function has_permission(self, identity, subsystem, permission, name)
  local version <const> = core.access_version(self.node.handle)
  if version ~= self.access_version or self.permission_cache_size >= PERMISSION_CACHE_MAX then
    self.access_version, self.permission_cache, self.permission_cache_size = version, {}, 0
  end
  local key <const> = ("%s %s %s:%s:%s"):format(identity.name, identity.since, subsystem, permission, name)
  if self.permission_cache[key] == nil then
    self.permission_cache[key] =
      self.node.access:may(identity, subsystem == "mycel" and "bucket" or subsystem, permission, name) ~= nil
    self.permission_cache_size = self.permission_cache_size + 1
  end
  return self.permission_cache[key]
end

--- Returns whether a user may consume. A consumer group takes messages away from others, so it also needs `write`.
---@param identity myco.who
---@param source nats.source
---@param consumer nats.consumer
---@return boolean
function JetStream:may_consume(identity, source, consumer)
  return has_permission(self, identity, source.system, "read", source.internal_name)
    and (not consumer.is_group or has_permission(self, identity, source.system, "write", source.internal_name))
end

---@class nats.request
---@field jetstream nats.jetstream
---@field client integer
---@field who myco.who
---@field subject string
---@field reply string
---@field headers string
---@field data string
---@field route nats.route
---@field tokens string[] The subject's tokens after the stream's name.
---@field name string The stream's JetStream name.
---@field internal_name string The name under which the stream's permissions are checked.
---@field system string The subsystem whose permissions apply to the stream: "cytoplasm" or "mycel".
---@field source any The nats.stream or nats.bucket that the request names.
local Request <const> = {}
Request.__index = Request

--- Returns whether the client has a permission on a stream or bucket.
---@param permission string
---@param name string
---@return boolean
function Request:is_permitted(permission, name)
  local internal_name <const>, subsystem <const> = Catalog.internal_name(name)
  return has_permission(self.jetstream, self.who, subsystem, permission, internal_name)
end

--- Raises an API error unless the client has a permission, by default on the stream or bucket that the request names.
---@param permission string
---@param name string?
---@param subsystem string?
function Request:authorize(permission, name, subsystem)
  name, subsystem = name or self.internal_name, subsystem or self.system
  if not has_permission(self.jetstream, self.who, subsystem, permission, name) then
    api_errors.raise("denied", "this request requires the permission %s:%s:%s", subsystem, permission, name)
  end
end

---@param data string
---@param headers string?
function Request:respond(data, headers) self.jetstream.server:reply(self.client, self.reply, headers, data) end

local function respond_json(request, response)
  response.type = ("io.nats.jetstream.api.v1.%s_response"):format(request.route.type)
  request:respond(json.encode(response))
end

-- The status line for each JetStream error code, for requests that have no JSON response. Other errors get 400, which
-- makes clients end the request. Clients treat 503 ("no responders") as "not found".
local STATUS_BY_ERROR <const> = {
  [10037] = "404 Message Not Found", [10014] = "503", [10059] = "503", [10008] = "503",
  [10185] = "412 Required Api Level",
}

local function send_error(request, api_error)
  local self <const>, route <const> = request.jetstream, request.route
  if not route.is_frequent then self.counts.errors = self.counts.errors + 1 end
  if request.reply == "" then
    if api_error.code == 403 then self.server:deny(request.client, request.subject) end
  elseif not route.type then
    request:respond("", wire.status_headers(STATUS_BY_ERROR[api_error.err_code] or ("400 " .. api_error.description)))
  else
    local message <const> = utf8.len(api_error.description) and api_error.description
      or api_error.description:gsub("[\128-\255]", "?")
    respond_json(request, { error = { code = api_error.code, err_code = api_error.err_code, description = message } })
  end
end

local function find_route(request)
  local subject_tokens <const> = {}
  for token in request.subject:gmatch "[^.]+" do subject_tokens[#subject_tokens + 1] = token end
  if subject_tokens[1] == "$KV" then return KV_PUT_ROUTE, "KV_" .. (subject_tokens[2] or ""), {} end
  if subject_tokens[1] ~= "$JS" then return SCHEDULE_ROUTE, nil, {} end
  for last = 2, math.min(#subject_tokens, 5) do
    local route <const> = ROUTES[table.concat(subject_tokens, ".", 2, last)]
    if route and (route.permission ~= nil) == (last < #subject_tokens) then
      return route, subject_tokens[last + 1], table.move(subject_tokens, last + 2, #subject_tokens, 1, {})
    end
  end
  return UNKNOWN_ROUTE, nil, {}
end

local function prepare_request(request, skip_cache)
  local route <const>, catalog <const> = request.route, request.jetstream.catalog
  if wire.requires_newer_api(request.headers) and request.subject:find "^%$JS%.API%." then
    api_errors.raise "api_level"
  end
  if not route.permission then return end
  request.internal_name, request.system = Catalog.internal_name(request.name)
  local chunk_subject <const> = route.run == stream_api.purge and stream_api.chunk_purge_filter(request)
  if chunk_subject and not request:is_permitted(route.permission, request.name) then
    request:authorize "write"
    request:authorize("write", chunk_subject)
  else
    request:authorize(route.permission)
  end
  request.source = (route.is_frequent and not skip_cache and catalog.find_cached or catalog.find)(catalog, request.name)
  if not request.source and not route.may_be_absent then api_errors.raise "no_stream" end
end

local function run_handler(request)
  local response <const> = request.route.run(request, table.unpack(request.tokens))
  if response then respond_json(request, response) end
end

local function retry_uncached(request)
  prepare_request(request, true)
  run_handler(request)
end

-- Runs a request, and replies with its error, if any. After ECLOSED (the cached stream was deleted, and nothing was
-- done), it retries the request, in case a new stream has the same name.
local function process_request(request, api_error)
  local self <const> = request.jetstream
  local _ <close> = finally(function(raised)
    if not self.server then return end
    if raised then send_error(request, api_errors.new("unavailable", "internal server error: see the node's log")) end
    self.server:done(request.client, #request.headers + #request.data)
  end)
  api_error = api_error or api_errors.catch(run_handler, request)
  if api_error and api_error.cause == "ECLOSED" and request.route.is_frequent then
    api_error = api_errors.catch(retry_uncached, request)
  end
  if api_error then send_error(request, api_error) end
end

-- Tells the C server that a client's queued requests have all started. Its task is spawned, and so runs, after theirs.
local function notify_requests_started(self, client)
  if not self.queues[client] then self.server:begun(client) end
end

-- Starts a client's queued requests in order. Waits for any put that reads the key's history, so none overtakes it.
local function start_queued_requests(self, client)
  local _ <close> = finally(function()
    self.queues[client] = nil
    if self.server then self:start(notify_requests_started, self, client) end
  end)
  local queue <const> = self.queues[client]
  while queue[1] do
    local request <const> = table.remove(queue, 1)
    local request_task <const> = self:start(process_request, request, (api_errors.catch(prepare_request, request)))
    if request.route == KV_PUT_ROUTE and request.source and request.source.has_history then
      task.await(function(callback) return table.insert(request_task.on_end, callback) or true end)
    end
  end
end

--- Queues a request that the C server has received.
---@param client integer
---@param user string
---@param since integer
---@param subject string
---@param reply string
---@param headers string
---@param data string
function JetStream:on_request(client, user, since, subject, reply, headers, data)
  local request <const> = setmetatable({
    jetstream = self, client = client, who = self.identity_of(user, since), subject = subject, reply = reply,
    headers = headers, data = data,
  }, Request)
  request.route, request.name, request.tokens = find_route(request)
  if not request.route.is_frequent then self.counts.total = self.counts.total + 1 end
  if self.queues[client] then return table.insert(self.queues[client], request) end
  self.queues[client] = { request }
  self:start(start_queued_requests, self, client)
end

--- Returns the numbers of management requests and of their errors, as nats-server reports them.
---@return { total: integer, errors: integer }
function JetStream:api_counts()
  local purge_count <const>, failed_purges <const> = self.server:purges()
  return { total = self.counts.total + purge_count, errors = self.counts.errors + failed_purges }
end

--- Starts a task that is cancelled by close().
---@param fn fun(...)
---@param ... any
---@return myco.task
function JetStream:start(fn, ...)
  local new_task <const> = task.start(fn, ...)
  self.tasks[new_task] = true
  table.insert(new_task.on_end, function() self.tasks[new_task] = nil end)
  return new_task
end

local function run_logged(self, fn, ...)
  local api_error <const> = api_errors.catch(fn, ...)
  if api_error and api_error.description ~= self.last_error then core.note("nats", api_error.description) end
  self.last_error = api_error and api_error.description or self.last_error
end

--- Like start(), for background work whose result nobody awaits. An API error is logged.
---@param fn fun(...)
---@param ... any
function JetStream:start_logged_task(fn, ...) self:start(run_logged, self, fn, ...) end

local function run_maintenance(self, tick_count)
  self.exhausted_subscription = self.exhausted_subscription or advisories.start_max_deliver_advisories(self)
  self.registry:run_maintenance()
  self.catalog:evict_stale()
  if tick_count % CLEANUP_INTERVAL_TICKS == 1 then schedules.start_if_needed(self) end
  if tick_count % CLEANUP_INTERVAL_TICKS == 0 then self.registry:delete_orphans() end
end

local function maintenance_loop(self)
  for tick_count = 1, math.maxinteger do
    run_logged(self, run_maintenance, self, tick_count)
    task.sleep "1s"
  end
end

--- Stops all background work. Call it before closing the C server.
function JetStream:close()
  self.registry:close()
  if self.scheduler then self.scheduler:stop() end
  if self.exhausted_subscription then self.exhausted_subscription:close() end
  self.server = nil
  for running_task in pairs(self.tasks) do running_task:cancel() end
end

-- Lets kv_fast_path.c serve a bucket's gets and puts without Lua, unless the bucket is a septum that keeps old values.
local function register_bucket(self, name, source)
  local internal_name <const>, subsystem <const> = Catalog.internal_name(name)
  if not self.server or subsystem ~= "mycel" then return end
  if not source or source.has_history then return self.server:bucket(internal_name, nil) end
  if source.stream then return self.server:bucket(internal_name, core.stream_pointer(source.stream.handle)) end
  local max_message_size <const> = source.config.max_msg_size > 0 and source.config.max_msg_size or math.maxinteger
  self.server:bucket(internal_name, nil, core.septum_pointer(source.septum.handle), max_message_size)
end

-- Lets purge_fast_path.c serve a stream's purge requests without Lua, if it allows purging and has a short name.
local function register_native_purge(self, name, source)
  if not self.server or wire.stored_name(name) ~= name then return end
  local allows_purge <const> = source and source.stream and not source.config.sealed and not source.config.deny_purge
  if not allows_purge then return self.server:purgeable(name, nil) end
  self.server:purgeable(name, core.stream_pointer(source.stream.handle),
    core.septum_pointer(self.catalog:metadata().handle), source.key, source.metadata_version)
end

---@param node myco.node
---@param server any
---@param identity_of fun(name: string, since: integer): myco.who
---@param buckets "auto"|"septum"|"stream"
---@param unread_max integer
---@return nats.jetstream
function JetStream.open(node, server, identity_of, buckets, unread_max)
  local self <const> = setmetatable({
    node = node, server = server, identity_of = identity_of, queues = {}, tasks = {},
    counts = { total = 0, errors = 0 }, buckets = buckets, unread_max = unread_max,
  }, JetStream)
  self.catalog = Catalog.new(node, function(...)
    register_bucket(self, ...)
    register_native_purge(self, ...)
  end)
  self.registry = consumer_registry.new(self)
  self:start(maintenance_loop, self)
  return self
end

return JetStream
