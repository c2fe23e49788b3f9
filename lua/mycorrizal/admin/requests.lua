-- The handlers of the admin server, by operation. function(context, request) returns the reply, or nil, message, code.
-- `context` has node, session, tunnels, who, log_in(name), stays (the client sends repeated requests), tell(part),
-- which sends a part before the reply, and on_feed(callback), which receives the client's bytes for this request.

local configured <const> = require "mycorrizal.policy.apply_from_config"
local core <const> = require "mycorrizal.core"
local files <const> = require "mycorrizal.io.directory"
local held_roles <const> = require "mycorrizal.admin.held_roles"
local hints <const> = require "mycorrizal.admin.did_you_mean"
local intake <const> = require "mycorrizal.util.byte_reader"
local iterators <const> = require "mycorrizal.util.iterators"
local listing <const> = require "mycorrizal.mycel.shard_listing"
local loop <const> = require "mycorrizal.io.loop"
local manifests <const> = require "mycorrizal.modules.manifests"
local msgpack <const> = require "mycorrizal.msgpack"
local platform <const> = require "mycorrizal.io.platform"
local record_quotes <const> = require "mycorrizal.access.record_quotes"
local sessions <const> = require "mycorrizal.admin.repl_session"
local show <const> = require "mycorrizal.util.pretty_print"
local task <const> = require "mycorrizal.task"
local value <const> = require "mycorrizal.util.value"

-- Modules add further operations.
local M <const> = setmetatable({}, {
  __index = function(_, op) return (manifests.find("requests", op) or {}).run end,
})

local RECORDS_MAX <const> = 4096
local EVENTS_AT_ONCE <const> = 256
local LOG_EVERY <const> = "200ms"
local NEXT_ROWS <const> = "there may be more rows; type _ to see the next ones"
local ALL_ROWS <const> = "there may be more rows; use a for loop to read all of them"

local function leader_of(node, subsystem)
  for _, leader in ipairs(node.nodosum:leaders() or {}) do
    if leader.name == subsystem then return leader.leader end
  end
  return ""
end

--- Authenticates the client with a credential.
function M.login(context, request)
  local name, message, code = context.node.access:login(tostring(request.credential), context.who.from)
  if not name then return nil, message, code end
  context.log_in(name)
  return { name = name }
end

--- Identifies this node.
function M.hello(context)
  local node = context.node
  local status = node.hypha:status() or {}
  local alive = 0
  for _, member in ipairs(node.nodosum:members() or {}) do
    if member.state == "alive" then alive = alive + 1 end
  end
  return {
    name = node.name, cluster = status.cluster, version = status.version or require(
      "mycorrizal").version, nodes = alive,
    leader = leader_of(node, "nodosum"), node = node.id, generation = status.generation,
    ready = node:is_ready(), script_arguments = true,
  }
end

local LONG_LISTS <const> = { septa = true, hyphae = true, jobs = true, ["cron list"] = true, ["dlq list"] = true }

-- Older clients do not ask for pages, and get the whole list in the final reply.
local function is_paged(request, name) return request.paged and LONG_LISTS[name] end

local function send_pages(context, list, field)
  return listing.send_pages(list, function(page) context.tell({ [field or "page"] = page }) end)
end

local function without_record_quotes(context, output, workflow)
  return record_quotes.for_user(context.node, context.who, output, workflow)
end

local function readable_keys(context, keys)
  local readable <const> = {}
  for _, key in ipairs(keys) do
    if context.node.access:may(context.who, "mycel", "read", key.septum) then readable[#readable + 1] = key end
  end
  return readable
end

-- Removes from a document the data that the permission for its topic does not cover.
local FILTER_BY_TOPIC <const> = { hot = readable_keys, log = without_record_quotes, events = without_record_quotes }

--- Returns one of the node's reports: see Node:inspect().
function M.inspect(context, request)
  local document, message, code = listing.inspect(context.node, tostring(request.topic))
  if document == nil then return nil, message, code end
  local filter <const> = FILTER_BY_TOPIC[request.topic:match "^[^:]*"]
  if filter then document = filter(context, document) end
  if is_paged(request, request.topic) then document = send_pages(context, document) end
  return { document = document }
end

--- Returns the node's status, memory, CPU time, and all metrics by name.
function M.vitals(context)
  local status, message, code = context.node:inspect("status")
  if not status then return nil, message, code end
  local metrics = {}
  for _, metric in ipairs(context.node:inspect("metrics") or {}) do metrics[metric.name] = metric.value end
  return { status = status, metrics = metrics, memory = loop.memory(), cpu_ms = loop.cpu_ms(), now_ms = loop.now_ms() }
end

--- Returns what `pulse doctor` needs to know about a node and its machine.
function M.checkup(context)
  -- A check that is slow or fails shows in the document "backup"; a node without a store has nothing to check.
  context.node.mycel:backup_check { timeout = "1500ms" }
  local backup = context.node:inspect("backup")
  local reply, message, code = M.vitals(context)
  if not reply then return nil, message, code end
  reply.time_ms = loop.wall_ms()
  reply.backup = backup
  reply.disk_free, reply.disk_total = files.space(context.node.data)
  reply.files_open, reply.files_max = platform.open_files()
  reply.comparison = context.node:inspect("comparison")
  reply.timing = context.node:inspect("timing")
  reply.features, reply.feature_hold = context.node:inspect("features"), context.node:inspect("feature_hold")
  reply.lua = core.health()
  reply.listen = context.node.listen
  reply.store = context.node:inspect("store")
  reply.security = context.node:inspect("security")
  reply.discovery = context.node:inspect("discovery")
  reply.inactive_policies = configured.list_unapplied(context.node)
  reply.failing_modules = require("mycorrizal.modules").list_failing(context.node)
  reply.failing_leaders = require("mycorrizal.nodosum.leader_work").list_failing(context.node)
  reply.topics_policy = context.node:inspect("topics_policy")
  reply.access_unsaid = context.node.access:is_unsaid()
  return reply
end

--- Sends the events from number `from` on, in parts {events}. With `follow`, also sends future events.
function M.events(context, request)
  local from = math.tointeger(request.from) or 0
  local page = {}
  local function send()
    if #page > 0 then context.tell({ events = without_record_quotes(context, page) }) end
    page = {}
  end
  for event in assert(context.node.hypha:events({ from = from })) do
    page[#page + 1] = event
    from = event.sequence + 1
    if #page == EVENTS_AT_ONCE then send() end
  end
  send()
  context.tell({ all = true }) -- all past events were sent
  if not request.follow then return { next = from } end
  for event in assert(context.node.hypha:events({ from = from, follow = true })) do
    context.tell({ events = { without_record_quotes(context, event) } })
  end
end

--- Sends the log lines from number `from` on, in parts {events}, like M.events().
function M.log(context, request)
  local from = math.tointeger(request.from) or 0
  local function send()
    local lines = assert(context.node:inspect(("log:%d"):format(from)))
    if #lines == 0 then return end
    from = lines[#lines].sequence + 1
    context.tell({ events = without_record_quotes(context, lines) })
  end
  send()
  context.tell({ all = true })
  while request.follow do
    task.sleep(LOG_EVERY)
    send()
  end
  return { next = from }
end

--- Starts to transfer the Raft leadership from this node to the voter `to`.
function M.transfer(context, request)
  local ok, message, code = context.node.nodosum:transfer_raft_leader(tostring(request.to))
  if not ok then return nil, message, code end
  return {}
end

--- Transfers an election to the candidate `to`, and responds once that is committed.
function M.hand_over(context, request)
  if type(request.name) ~= "string" then
    return nil, "invalid request: the name of the election or lock is missing", "EINVAL"
  end
  local ok, message, code = context.node.nodosum:transfer_leader(
    request.name, tostring(request.to), { timeout = request.timeout })
  if not ok then return nil, message, code end
  return {}
end

M.campaign, M.lock = held_roles.campaign, held_roles.lock

--- Passes bytes between the client and the admin server of another node, until one of them ends it.
function M.tunnel(context, request)
  local tunnel <close>, message, code = context.tunnels:connect(tostring(request.to), context.who)
  if not tunnel then return nil, message, code end
  context.on_feed(function(bytes) tunnel:send(bytes) end)
  context.tell({ open = true })
  while true do
    local bytes, why = tunnel:read()
    if not bytes then return nil, why, "ENOTCONN" end
    for piece in intake.pieces(bytes) do context.tell({ bytes = piece }) end
  end
end

-- The client of a script disconnects after the reply, which cancels its tasks. So the reply waits for them, except
-- for those that were passed to keep().
local function join_children(session)
  local children = task.current().children
  local at = 1
  while children[at] do
    if session.lasting[children[at]] then
      at = at + 1
    else
      children[at]:join()
      at = 1
    end
  end
end

-- A REPL input is answered while its tasks still run, so a later error is printed instead.
local function print_late_failure(session)
  local running = task.current()
  running.on_end[#running.on_end + 1] = function()
    if running.status ~= "failed" then return end
    task.start_guarded("1s", function() -- The error's __tostring is the user's code.
      session.given.print("background error in this REPL session: a task that an earlier input started has failed: "
        .. sessions.error_text(running.error))
    end)
  end
end

--- Evaluates Lua. Returns the results as text, and also as a value if they can be serialised.
function M.eval(context, request)
  if type(request.code) ~= "string" then return nil, "invalid eval request: the Lua code is missing", "EINVAL" end
  local _ <close> = context.session:print_to(function(text) context.tell({ out = text }) end)
  local results, message, code = context.session:eval(request)
  if not results then return nil, message, code end
  if request.script or not request.conversation then join_children(context.session) end
  if sessions.failure(results) then results[2] = hints.add_suggestion(context.node, context.who, results[2]) end
  local reply = { count = results.n, failure = sessions.failure(results) }
  if request.structured and results.n > 0 and msgpack.pack(results[1]) then reply.value = results[1] end
  -- The text is brief where the whole value is available elsewhere: in `_`, or in the reply.
  local is_brief = reply.value ~= nil or request.conversation and not request.structured
  if iterators.is_finite(results[1]) then
    local is_complete
    reply.text, is_complete = show.rows(results[1])
    reply.hint = not is_complete and (request.conversation and NEXT_ROWS or ALL_ROWS) or nil
  else
    reply.text, reply.shortened = show.results(results, is_brief)
  end
  reply.page = results.n == 1 and context.session.is_page(results[1]) or nil
  if results.n > 0 and results[1] == nil then
    reply.hint = results[3] == "EINVAL" and hints.missing_colon_hint(context.session.env, request.code)
      or hints.for_misspelled_septum(context.node, context.who, request.code)
  end
  if request.conversation then
    reply.variables = context.session:variables()
    print_late_failure(context.session)
  end
  return reply
end

--- Returns the completions of the text.
function M.complete(context, request)
  if type(request.text) ~= "string" then return nil, "invalid completion request: the text is missing", "EINVAL" end
  local start, names = context.session:complete(request.text)
  return { start = start, names = names }
end

-- Waits until the client has written all items. The HTTP API and older clients do not confirm that.
local function wait_for_output(context, request)
  if not (request.confirms and context.on_feed) then return end
  task.await(function(callback)
    context.on_feed(callback)
    context.tell({ confirm = true })
    return true
  end)
end

--- Runs a command; its arguments were checked by the client, and are checked again.
function M.command(context, request)
  local command <const> = require "mycorrizal.command" -- loaded late, because most nodes never run a command
  local definition = command.find(tostring(request.name))
  if not definition then return nil, ("unknown command '%s'"):format(tostring(request.name)), "ENOTFOUND" end
  local args, message = command.check(definition, request.args, request.flags)
  if not args then return nil, ("%s: %s"):format(definition.name, message), "EINVAL" end
  local function filter(output)
    return definition.quotes_records and without_record_quotes(context, output, args[definition.quotes_records])
      or output
  end
  local result, why, code = definition.run({
    node = context.node,
    who = context.who,
    stays = context.stays,
    account = type(request.account) == "string" and request.account or nil,
    may = function(...) return context.node.access:may(context.who, ...) end,
    emit = function(item) return context.tell({ item = filter(item) }) end,
    flush = function() wait_for_output(context, request) end,
  }, args, request.flags or {})
  if not result then return nil, hints.add_suggestion(context.node, context.who, why), code end
  result = filter(result)
  result.missing = hints.add_suggestion(context.node, context.who, result.missing)
  if is_paged(request, definition.name) then
    result.value = send_pages(context, result.value)
    if result.rows and request.paged == "rows" then result.rows = send_pages(context, result.rows, "table_page") end
  end
  return { result = result }
end

-- Converts records for put_many(): strings stay unchanged, and everything else becomes a Lua value.
local function raw(records)
  local items = {}
  for i, record in ipairs(records) do
    local bytes, message = record[2], nil
    if type(bytes) ~= "string" then bytes, message = value.encode(bytes) end
    if not bytes then return nil, ("'%s': %s"):format(record[1], message) end
    items[i] = { record[1], bytes, math.tointeger(record[3]) }
  end
  return items
end

-- Returns how many records were stored although others failed, and the first that failed.
local function first_failure(items, failures)
  local stored, first = 0, nil
  for i, item in ipairs(items) do
    local failure = failures[item[1]]
    if not failure then
      stored = stored + 1
    elseif not first then
      first = { index = i, message = ("'%s': %s"):format(item[1], failure.message), code = failure.code }
    end
  end
  return { stored = stored, failed = first }
end

-- Stores the records that have a type one by one. Returns their number, and the other records with their indexes.
local function load_typed(septum, records)
  local plain, places, stored = {}, {}, 0
  for i, record in ipairs(records) do
    if record[4] then
      local ttl <const> = record[3] and ("%dms"):format(record[3]) or nil
      local done, message, code = septum:put_collection(record[1], tostring(record[4]), record[2], { ttl = ttl })
      if not done then return nil, { index = i, message = message, code = code } end
      stored = stored + 1
    else
      plain[#plain + 1], places[#plain + 1] = record, i
    end
  end
  return stored, plain, places
end

--- Stores many records, each {key, value, TTL in ms, type}, with one request per primary. If some fail, a client that
--- has set `each` learns which failed first.
function M.load(context, request)
  local records = request.records
  if type(records) ~= "table" or #records > RECORDS_MAX then
    return nil, "invalid load request: the list of records is missing or too long", "EINVAL"
  end
  for _, record in ipairs(records) do
    if type(record) ~= "table" or type(record[1]) ~= "string" or record[2] == nil then
      return nil, "invalid load request: each record must be {key, value}", "EINVAL"
    end
  end
  local septum, message, code = context.node.mycel:septum(tostring(request.septum))
  if not septum then return nil, hints.add_suggestion(context.node, context.who, message), code end
  local typed, plain, places = load_typed(septum, records)
  if not typed then return request.each and { stored = 0, failed = plain } or nil, plain.message, plain.code end
  local items, why = raw(plain)
  if not items then return nil, why, "EINVAL" end
  if #items == 0 then return { stored = typed } end
  local stored, failure, failed, failures = septum:put_many(items, { raw = true })
  if stored then return { stored = typed + #items } end
  if not (request.each and failures) then return nil, failure, failed end
  local result <const> = first_failure(items, failures)
  if result.failed then result.failed.index = places[result.failed.index] end
  result.stored = result.stored + typed
  return result
end

return M
