-- Calls the operations of the HTTP API on a node that has real data, workflows and a daemon, and records the responses.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local M <const> = {}

---@class spec.api_response
---@field method string
---@field path string
---@field status integer
---@field type string The media type.
---@field body string

local FAILING <const> = [[failing.lua
return { doc = "Fails for odd IDs.", { "generate", count = 8, fields = { id = "number" } },
  function(record) if record.id % 2 == 1 then error "odd" end end, { "stream", stream = "even" } }]]
local LOCAL <const> = 'steady.lua\nreturn { { "generate", rate = %d }, { "stream", stream = "steady" } }'
local REMOTE <const> = [[remote.lua
return { on = { site = "a" }, { "generate", rate = %d }, { "stream", stream = "far" } }]]
local KEYED <const> = [[keyed.lua
return { on = { site = "a" }, { "generate", count = 1, fields = { id = "number" } },
  { "septum", septum = "last", key = "{id}" } }]]

local function tour_cluster(call)
  for path in ([[/status /findings /nodes /top?every=10ms /top?view=hyphae /top?view=septa /top?view=leaders /hyphae
    /members /leaders /locks /topology /services /features /config /metrics /metrics/history /session /backups /audit
    /sign-in /audit?all=true /audit?verify=true /nodes?count=state&sum=generation&skip=0
    /leaders?limit=1]]):gmatch "%S+" do
    call("GET", path)
  end
end

local function tour_access(call)
  call("PUT", "/roles/billing", { right = { "mycel:read:carts" } })
  call("PUT", "/users/eve", { role = "billing" })
  for path in ("/users /users/eve /roles /roles/billing /roles/admin"):gmatch "%S+" do call("GET", path) end
  call("DELETE", "/users/eve")
  call("GET", "/users/absent", nil, nil, 404)
  call("DELETE", "/roles/billing")
end

local function tour_keys(call)
  call("POST", "/septa", { name = "carts", kind = "durable" })
  call("POST", "/septa", { name = "cache", ttl = "1h", size = "1MiB" })
  call("PATCH", "/septa/carts", { options = { "entries=1000" } })
  call("PUT", "/septa/carts/keys/a", { value = "1", ttl = "1h" })
  call("PUT", "/values/carts/b", "\xff raw")
  call("POST", "/septa/carts/commit", { change = { "put c 3" } })
  for path in ([[/septa /septa?all=true&sizes=true /septa/carts /septa/cache /septa/carts/keys /septa/carts/keys?limit=1
    /septa/carts/keys/a /septa/carts/keys/a?version=true /septa/carts/keys/a?keys=b /values/carts /values/carts/b
    /values/carts?keys=true&limit=1]]):gmatch "%S+" do
    call("GET", path)
  end
  call("PUT", "/septa/carts/value", { key = "a", value = "2" })
  call("POST", "/septa/carts/expire", { key = "a", ttl = "2h" })
  call("GET", "/septa/carts/value?key=a")
  call("POST", "/septa", { name = "boxes", types = "yes", shards = 1 })
  call("PUT", "/septa/boxes/value", { key = "h", type = "hash", element = "f", value = "1", ["element-ttl"] = "1h" })
  call("GET", "/septa/boxes/value?key=h")
  call("DELETE", "/septa/boxes/value", { key = "h", element = "f" })
  call("DELETE", "/septa/carts/keys/a")
  call("DELETE", "/septa/carts/keys/c", { keys = { "b" } })
  call("PUT", "/values/carts/b", "raw")
  call("DELETE", "/values/carts/b")
  call("DELETE", "/septa/cache", { yes = true })
end

local function tour_messages(call, await, eval)
  call("POST", "/streams", { name = "orders" })
  call("POST", "/streams/orders/messages", { subject = "orders.1", data = "one", key = "k", id = "1" })
  call("POST", "/streams", { name = "dead" })
  eval [[keep(cytoplasm:stream("orders"):consume("billing", { retries = 0, from = "start", dead_letters = "dead" },
    function() error "rejected" end))]]
  await("/streams/dead/dead-letters", function(letters) return letters[1] end)
  for path in ([[/streams /streams/orders/consumers /consumers /consumers?limit=1&sum=
    /streams/orders/messages /streams/orders/browse]]):gmatch "%S+" do
    call("GET", path)
  end
  call("POST", "/streams/orders/seek", { group = "billing", position = "end" })
  call("POST", "/streams/dead/dead-letters/retry", {})
  call("POST", "/messages", { subject = "news", data = "now" })
  call("POST", "/messages", { subject = "news", data = "later", delay = "1h", id = "later" })
  call("POST", "/subjects/news", "raw")
  call("GET", "/delayed")
  call("DELETE", "/delayed/later")
  call("POST", "/schedules", { name = "nightly", line = "0 3 * * *", subject = "news", data = "tick" })
  for _, action in ipairs { "fire", "pause", "resume" } do call("POST", "/schedules/nightly/" .. action) end
  call("POST", "/schedules", { name = "absent", line = "0 3 * * 1", subject = "news", missed = "invalid" }, nil, 400)
  call("POST", "/schedules", { name = "weekly", line = "0 3 * * 1", subject = "mail", job = true })
  local first <const> = call("GET", "/schedules?limit=1")
  assert(call("GET", "/schedules?after=" .. first.next).items[1].id == "weekly")
  call("DELETE", "/schedules/nightly")
  local job <const> = call("POST", "/jobs/mail", { data = "hello", key = "acme" })
  call("POST", "/jobs/broken", { data = "hello", retries = "0" })
  eval [[keep(jobs:work("broken", function() error "rejected" end))]]
  await("/jobs/broken?state=dead", function(page) return page.items[1] end)
  call("POST", "/jobs/mail/limit", { concurrency = 2, ["key-rate"] = 5 })
  call("POST", "/jobs/mail/pause", {})
  call("GET", "/jobs")
  call("POST", "/jobs/mail/resume", {})
  call("GET", "/jobs/mail")
  call("POST", "/jobs/broken/retry", {})
  call("DELETE", "/jobs/mail/" .. tostring(job.id))
  call("POST", "/jobs/mail", { data = "hello", unique = ".." })
  call("POST", "/jobs/mail/cancel", { id = ".." })
  call("POST", "/streams", { name = "spare" })
  call("DELETE", "/streams/spare", { yes = true })
end

local function tour_policies(call)
  for _, kind in ipairs { "placement", "election", "topology", "assignment", "rollout", "sharding", "persistence" } do
    call("POST", "/policies/try", { file = "mine\n" .. call("GET", "/policies/" .. kind).source })
  end
  local file <const> = "mine\n" .. call("GET", "/policies/eviction").source
  call("POST", "/policies/check", { file = file })
  call("POST", "/policies/apply", { file = file, reason = "a test" })
  call("GET", "/policies")
  call("GET", "/policies?built-in=true")
  call("GET", "/policies/eviction")
  call("POST", "/policies/eviction/rollback", {})
  call("GET", "/policies/eviction/history")
end

local function tour_workflows(call, await)
  call("POST", "/definitions/check", { path = FAILING })
  call("POST", "/definitions/check", { path = 'wrong.lua\nreturn { { "generate", cuont = 1 }, { "nowhere" } }' })
  call("POST", "/definitions/try", { path = FAILING, records = "2" })
  call("POST", "/definitions/try", { path = FAILING, given = { { id = 1 }, { id = 2 } } })
  call("POST", "/definitions", { path = FAILING, note = "first" })
  for rate = 1, 2 do call("POST", "/definitions", { path = LOCAL:format(rate) }) end
  local failed <const> = await("/failed", function(page) return page.items[4] end).items
  await("/workflows/steady", function(found) return json.encode(found):find '"running"' end)
  for path in ([[/workflows /workflows?all=true /workflows/failing /workflows/failing/log /workflows/failing/positions
    /connectors?limit=1000 /connections /definitions /definitions/steady /definitions/steady/diff
    /definitions/steady/versions /failed/reasons]]):gmatch "%S+" do
    call("GET", path)
  end
  call("GET", "/failed/records/" .. failed[1].key)
  call("POST", "/failed/try", { key = failed[1].key })
  call("POST", "/failed/try", { key = failed[1].key, edit = '{"id":2}' })
  call("PUT", "/failed/records/" .. failed[1].key, { record = '{"id":2}' })
  call("POST", "/failed/retry", { key = failed[1].key })
  call("POST", "/failed/discard", { key = failed[2].key })
  call("DELETE", "/failed/records/" .. failed[3].key)
  for _, action in ipairs { "pause", "start", "restart", "stop" } do call("POST", "/workflows/steady/" .. action) end
  call("POST", "/workflows/failing/restart", { from = "start", yes = true })
  call("POST", "/definitions/steady/rollback", {})
  call("DELETE", "/definitions/steady")
end

local function tour_daemons(call, await, start_daemon)
  start_daemon(call("POST", "/daemons/invitations", { labels = "site=a" }).token)
  local spare <const> = call("POST", "/daemons/invitations", { uses = "2", ephemeral = true })
  local ticket <const> = call("POST", "/daemons", { token = spare.token, name = "d2" }).ticket
  call("POST", "/definitions", { path = REMOTE:format(5) })
  await("/daemons/d1", function(daemon) return daemon.workflows[1] and daemon.forwards[1] end)
  call("POST", "/definitions", { path = REMOTE:format(6) })
  for path in ([[/daemons /daemons/d2 /daemons/d1/log /invitations /rollouts /workflows?all=true /workflows/remote
    /workflows/remote/log /connections?daemons=true /failed/reasons?daemons=true /metrics?daemon=d1]]):gmatch "%S+" do
    call("GET", path)
  end
  call("POST", "/definitions/remote/rollout", { ["at-once"] = true })
  call("POST", "/definitions/remote/move", { daemon = "d1" })
  call("POST", "/workflows/remote/pause")
  call("PATCH", "/daemons/d2", { set = "site=a" })
  call("POST", "/daemons/d2/link", { hello = true, about = { workflows = {} } }, ticket)
  call("POST", "/daemons/d2/asks/1", { over = true }, ticket)
  call("POST", "/daemons/d2/receipts", { workflow = "remote", epoch = 1, kept = "" }, ticket)
  call("POST", "/daemons/d2/failed", { workflow = "gone", records = "" }, ticket)
  call("POST", "/daemons/d2/streams/far", "\x80", ticket)
  call("POST", "/definitions", { path = KEYED })
  helper.wait_until("the permission, which follows the publication asynchronously", 20, function()
    return pcall(call, "POST", "/daemons/d2/septa/last", "\x80", ticket)
  end)
  call("PATCH", "/daemons/d2", { replace = true })
  call("DELETE", "/invitations/" .. spare.id)
  call("DELETE", "/daemons/d2")
  call("POST", "/daemons/d2/remove")
end

--- Runs the tour. Raises an error if a call fails.
---@param node table A node with the control module, an object store and published workflows.
---@param api spec.control Signed in as an admin.
---@param store string The directory of the node's object store.
---@return spec.api_response[]
function M.run(node, api, store)
  local responses <const>, processes <const> = {}, {}
  local _ <close> = setmetatable({}, { __close = function()
    for _, process in ipairs(processes) do
      if not process.status then process:kill "sigkill" end
      process:wait_end()
    end
  end })
  local function spawn(argv)
    argv[1] = helper.build .. "/bin/" .. argv[1]
    processes[#processes + 1] = helper.spawn(argv, { log = ("%s/tour-%d.log"):format(node.folder, #processes) })
  end
  local function call(method, path, body, ticket, error_status)
    local client <const> = ticket and setmetatable({ credential = ticket }, { __index = api }) or api
    local status, value, headers, text = client:ask(method, path, body)
    assert(error_status == (status >= 300 and status or nil), ("%s %s: %d %s"):format(method, path, status, text))
    responses[#responses + 1] = {
      method = method, path = path:match "^[^?]*", status = status, body = utf8.len(text) and text or "",
      type = (headers["content-type"] or ""):match "^[^;]*",
    }
    return value
  end
  local function await(path, is_ready)
    helper.wait_until(path, 20, function()
      local status, value = api:ask("GET", path)
      return status == 200 and is_ready(value)
    end)
    return call("GET", path)
  end
  local function eval(code)
    local ran <const> = helper.pulse(node, { "-e", code })
    assert(ran.status == 0, ran.err)
  end
  local function start_daemon(token)
    local config <const> = helper.write(node.folder .. "/d1.lua",
      'return { remote = { records = true }, connections = { out = { "file", path = "out.jsonl" } } }')
    spawn {
      "mycorrizal", "daemon", "--name", "d1", "--config", config, "--token", token,
      "--data", node.folder .. "/d1.myco", "--control", api.api,
    }
  end
  spawn {
    "mycorrizal", "run", "--name", "api-2", "--cluster", "shop", "--data", node.folder .. "/api-2.myco",
    "--listen", "127.0.0.1:0", "--join", call("GET", "/nodes").items[1].addr, "--store", "file:" .. store,
  }
  await("/members", function(page) return page.items[2] and page.items[2].role == "standby" end)
  await("/topology", function(peers) return peers[1] end)
  call("DELETE", "/members/api-2", { force = true })
  tour_access(call)
  tour_keys(call)
  tour_messages(call, await, eval)
  tour_workflows(call, await)
  tour_daemons(call, await, start_daemon)
  tour_policies(call)
  assert(helper.pulse(node, { "backup", "now" }).status == 0)
  spawn { "pulse", "--connect", node.socket, "lock", "held" }
  await("/locks", function(page) return page.items[1] end)
  tour_cluster(call)
  call("POST", "/session", { token = api.credential })
  call("DELETE", "/session")
  return responses
end

return M
