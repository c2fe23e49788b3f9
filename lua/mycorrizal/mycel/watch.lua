-- Watching a septum: the committed changes of a prefix, each once, over failovers and moves.

local belongings <const> = require "mycorrizal.util.session_resources"
local core <const> = require "mycorrizal.core"
local handlers <const> = require "mycorrizal.util.handler"
local known <const> = require "mycorrizal.util.unknown_options"
local task <const> = require "mycorrizal.task"
local value <const> = require "mycorrizal.util.value"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local check <const> = known("watch", { "from", "after", "bytes" })

-- The token of a septum of one hypha (core/client/watch.c): its form, the septum, 1, an epoch, a version.
local TOKEN <const>, ANY_EPOCH <const> = "<I1i8I4i8i8", -1

--- A change or notification that a watch passes to its handler.
---@class myco.watch.event
---@field kind string The kind of event: "put", "del", "expire", "edit" (the elements of a hash, list, set or sorted set
--- changed), "resync" (changes were missed, so read the data again) or "end" (the watch has stopped).
---@field key string? The key that changed.
---@field value any The key's new value, if `kind` is "put".
---@field version integer? Version of the change.
---@field time_ms integer? Unix time of the change in milliseconds.
---@field rest integer? Events arrive in batches. This is the number of events that follow this event in its batch. A
--- watch that resumes from watch:token() starts after the whole batch.
---@field message string? Reason for a "resync" or "end" event.
---@field code string? The error code, if the event reports a failure.

--- A running watch, as `septum:watch()` returns it.
---@class myco.watch
---@field prefix string Prefix of the watched keys.
---@field private handler fun(event: myco.watch.event)
---@field private node myco.node
---@field private as_bytes boolean?
---@field private pages table[]
---@field private working integer
---@field private held userdata?
---@field private ready boolean?
---@field private failure { message: string, code: string }?
---@field private wake fun()?
local Watch <const> = {}
Watch.__index = Watch
Watch.__tostring = function(self) return ("watch of '%s'"):format(self.prefix) end

-- A page that is no change: what it says as an event, or nil.
local function said(page)
  if not page.code then return nil end
  local kind = page.code == "ECOMPACTED" and "resync" or "end"
  return { kind = kind, message = page.message, code = page.code }
end

local function handle(watch, event)
  handlers.notify(watch, watch.handler, event)
end

local function work_on(watch, page)
  local note = said(page)
  if note then handle(watch, note) end
  for i, event in ipairs(page) do
    if not watch.held then return end
    if event.value and not watch.as_bytes then event.value = value.decode(event.value) end
    event.rest = #page - i
    handle(watch, event)
  end
end

local function has_work(watch) return watch.held and #watch.pages > 0 end

-- Pages wait in a list: at most one of each hypha, since none is asked for while there is work.
local function work(watch)
  while has_work(watch) do
    work_on(watch, table.remove(watch.pages, 1))
    if watch.held and #watch.pages == 0 then core.watch_more(watch.held) end
  end
end

local function receive(watch, page)
  if page.ready or page.code then
    watch.ready, watch.failure = page.ready, page.code and page.code ~= "ECOMPACTED" and page or nil
    if watch.wake then watch.wake() end
  end
  watch.pages[#watch.pages + 1] = page
  task.serve(watch, has_work, work)
end

-- Changes came that no handler has seen: a token would count them as seen.
local function is_waiting(watch)
  for _, page in ipairs(watch.pages) do
    if #page > 0 then return true end
  end
  return false
end

--- Returns a token for the watch's position. To resume from that position, pass the token to a later watch as the
--- option `from`. Events arrive in batches, and the resumed watch starts after the batch that is currently being
--- handled. A watch that resumes from this token therefore skips both the current event and the rest of its batch
--- (see `event.rest`).
---@return string? token
---@return string? message
---@return string? code
function Watch:token()
  while self.held and is_waiting(self) do task.yield() end
  if not self.held then return nil, "the watch is closed", "ECLOSED" end
  return core.watch_token(self.held)
end

--- Returns the version of the septum's data up to which the watch has seen all changes. To resume from that version,
--- pass it to a later watch as the option `after`. This method works only for a septum that has a single shard.
---@return integer? version
---@return string? message
---@return string? code
function Watch:version()
  local token, message, code = self:token()
  if not token then return nil, message, code end
  if #token ~= TOKEN:packsize() then
    return nil, "watch:version() requires a septum (key-value bucket) with only one hypha (shard)", "EINVAL"
  end
  return (select(5, TOKEN:unpack(token)))
end

local function token_after(septum, version)
  local septa, message, code = septum.node:inspect "septum_names"
  if not septa then return nil, message, code end
  for _, found in ipairs(septa) do
    if found.name == septum.name then return TOKEN:pack(1, found.id, 1, ANY_EPOCH, version) end
  end
  return nil, ("the septum %s was deleted"):format(septum.name), "ECLOSED"
end

--- Stops the watch. The handler is not called for any further events.
function Watch:close()
  belongings.untrack(self)
  local held = self.held
  self.held = nil
  if held then core.release(held) end
end

Watch.__close = Watch.close

--- Gives septa the method below.
---@param methods table of septa
return function(methods)
  ---@class myco.septum
  local Septum <const> = methods

  --- Calls handler(event) for each committed change to a key with the prefix, one event at a time. The handler runs in
  --- a task, so it can call functions that wait, such as for I/O. The watch receives every change that is made after
  --- this call returns. To resume an earlier watch, pass the result of its watch:token() as the option `from`. If the
  --- septum has only one shard, you can also resume after a given version, by passing that version as `after`. With
  --- `bytes = true`, values are delivered as raw bytes. If a write replaces an expired entry, the watch receives
  --- "expire" first. That event can be missing if the expired value was not yet committed, or not yet stored by a
  --- write-behind writer.
  ---
  --- A "resync" event with the code ECOMPACTED means that the watch has missed changes, for one of these reasons:
  ---
  --- - The watch read nothing for 10 s, and the shard has committed more than 256 KiB since.
  --- - The unread changes on one node exceeded 128 MiB, or 1/16 of its memory limit. The slowest watch of the shard
  ---   with the largest backlog loses its changes first.
  --- - The watch was behind or disconnected when the primary changed. Other replicas retain 256 KiB of changes, and
  ---   none from before they were copied.
  --- - The watch replays several partial changes of one large string by Redis clients, and the log has only the changed
  ---   bytes.
  ---@param prefix string? Only keys that start with this string are watched. (default: all keys)
  ---@param handler fun(event: myco.watch.event) The function to call with each change.
  ---@param options { from: string?, after: integer?, bytes: boolean? }? To resume an earlier watch, set `from` to its
  --- token or `after` to a version. With `bytes = true`, values are delivered as raw bytes.
  ---@return myco.watch?
  ---@return string? message
  ---@return string? code
  function Septum:watch(prefix, handler, options)
    check(options)
    local watch = setmetatable({ prefix = prefix or "", handler = handler, pages = {}, working = 0 }, Watch)
    watch.node, watch.as_bytes = self.node, options and options.bytes
    local from = options and options.from or "" ---@type string?
    local held, message, code
    if options and options.after then from, message, code = token_after(self, options.after) end
    if not from then return nil, message, code end
    held, message, code = core.watch(self.handle, watch.prefix, from, self.node.handle,
      function(page) receive(watch, page) end)
    if not held then return nil, message, code end
    watch.held = held
    belongings.track(watch)
    while not watch.ready and not watch.failure do wait_for_wake(watch) end
    if not watch.failure then return watch end
    watch:close()
    return nil, watch.failure.message, watch.failure.code
  end
end
