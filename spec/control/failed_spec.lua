-- Manages the failed records (dead letters) of remote daemons from the control plane, and pauses their workflows. A
-- failed record can be repaired remotely, leaves its machine only with permission, and both sides agree on a pause.

local base64 = require "mycorrizal.util.base64"
local control = require "spec.support.control"
local helper = require "spec.support.helper"
local value = require "mycorrizal.util.value"

describe("a record that fails on a remote daemon", function()
  local node, api, stop, daemon

  before_each(function()
    node, api, stop = control.start()
    api:sign_in()
  end)
  after_each(function()
    daemon:kill "sigkill"
    daemon:wait_end()
    stop()
  end)

  local function start_daemon(remote)
    local config = ([[return { name = "berlin", remote = %s, connections = {
      orders = { "file", path = "%s/orders.jsonl" }, out = { "file", path = "%s/out.jsonl" } } }]])
    helper.write(node.folder .. "/daemon.lua", config:format(remote, node.folder, node.folder))
    helper.write(node.folder .. "/orders.jsonl", '{"id":1,"cents":100}\n{"id":2,"cents":"ten"}\n')
    local _, invitation = api:ask("POST", "/daemons/invitations", { labels = "site=berlin" })
    daemon = helper.spawn({
      helper.build .. "/bin/mycorrizal", "daemon", "--config", node.folder .. "/daemon.lua", "--token",
      invitation.token, "--data", node.folder .. "/berlin.myco", "--control", (api.api:gsub("/api/v1$", "")),
    }, { log = node.folder .. "/berlin.log" })
    assert.equal(200, (api:ask("POST", "/definitions", { path = [[
orders.lua
return { on = { site = "berlin" }, { "file", connection = "orders" },
  { "compute", fields = { euros = "cents / 100" } }, { "file", connection = "out" } }]] })))
  end

  local function wait_for_reason()
    return helper.wait_until("the reason", 40, function()
      local _, reasons = api:ask("GET", "/failed/reasons?daemons=true")
      return reasons[1]
    end)
  end

  it("can be edited and retried from the control plane, which can also pause and resume its workflow", function()
    start_daemon "{ records = true }"
    local reason = wait_for_reason()
    assert.same({ "berlin", "compute", 1 }, { reason.daemon, reason.step, reason.count })
    local _, found = api:ask("GET", "/failed?daemon=berlin&step=compute")
    local key = found.items[1].key
    local function try(edit)
      local status, tried = api:ask("POST", "/failed/try", { key = key, daemon = "berlin", edit = edit })
      assert.equal(200, status, tried.detail)
      local steps = tried.records[1].steps
      return steps[#steps]
    end
    assert.same({ "compute", reason.reason }, { try().step, try().failed })
    assert.equal('{"id":2,"cents":1000,"euros":10}', try('{"id":2,"cents":1000}').json)
    local record = { record = '{"id":2,"cents":1000}', daemon = "berlin" }
    assert.equal(200, (api:ask("PUT", "/failed/records/" .. key:gsub("@", "%%40"), record)))
    assert.equal(200, (api:ask("POST", "/failed/retry", { key = key, daemon = "berlin" })))
    helper.wait_until("the repaired record", 20, function()
      local file <close> = io.open(node.folder .. "/out.jsonl")
      return file and file:read "a":find('"euros":10', 1, true)
    end)
    assert.matches("runs on daemons.*workflow pause", select(2, api:ask("POST", "/workflows/orders/stop")).detail)
    for _, step in ipairs { { "pause", "paused" }, { "start", "running" } } do
      local verb <const>, state <const> = step[1], step[2]
      assert.equal(200, (api:ask("POST", "/workflows/orders/" .. verb)))
      helper.wait_until(state, 20, function() return select(2, api:ask("GET", "/workflows/orders")).state == state end)
    end
  end)

  it("is counted, but cannot be viewed, if the daemon does not allow remote access to its records", function()
    start_daemon "{}"
    local reason = wait_for_reason()
    assert.same({ "berlin", 1, true }, { reason.daemon, reason.count, reason.is_kept })
    assert.matches("does not allow remote access to its records", reason.reason)
    assert.equal(403, (api:ask("GET", "/failed?daemon=berlin")))
    assert.equal(403, (api:ask("POST", "/failed/try", { key = "orders/1", daemon = "berlin" })))
    assert.equal(1, select(2, api:ask("GET", "/failed/reasons?daemons=true&workflow=orders"))[1].count)
    assert.equal(0, #select(2, api:ask("GET", "/failed/reasons?daemons=true&workflow=other")))
  end)
end)

describe("the failed records of a workflow that moves to another daemon", function()
  local function page(records)
    local list = {}
    for i, record in ipairs(records) do
      record.workflow, record.record, record.reason = "made", "{}", "it is odd"
      list[i] = { "made/x/" .. i, record }
    end
    return base64.encode(assert(value.encode(list)))
  end

  it("are transferred to the new daemon, except for records that it will read again from the source", function()
    local _, api, stop <const> = control.start()
    local _ <close> = setmetatable({}, { __close = stop })
    api:sign_in()
    local tickets = {}
    local function call(name, what, body)
      local status, answer = api:ask("POST", ("/daemons/%s/%s"):format(name, what), body,
        "-H", "Authorization: Bearer " .. tickets[name])
      tickets[name] = answer.ticket or tickets[name]
      return answer, status
    end
    local function hello(name)
      return call(name, "link", { hello = true, about = { workflows = {}, takes_failed = true } })
    end
    local function join(name)
      local _, invitation = api:ask("POST", "/daemons/invitations", { labels = "site=berlin" })
      tickets[name] = select(2, api:ask("POST", "/daemons", { token = invitation.token, name = name })).ticket
      hello(name)
    end
    join "d1"
    assert.equal(200, (api:ask("POST", "/definitions", { path = [[
made.lua
return { on = { site = "berlin" }, { "generate", fields = { id = "number" } }, { "stream", stream = "made" } }]] })))
    local made = helper.wait_until("it has it", 20, function() return hello("d1").definitions.made end)
    join "d2"
    assert.is_true(call("d1", "receipts", { workflow = "made", epoch = made.epoch, kept = "", failed_ms = 5 }).received)
    local records = page { { time_ms = 5 }, { time_ms = 6 }, { time_ms = 6, came_once = true } }
    assert.is_false(call("d1", "failed", { workflow = "made", records = records }).received, "it runs there")
    assert.equal(200, (api:ask("POST", "/definitions/made/move", { daemon = "d2", force = true })))
    assert.is_true(call("d1", "failed", { workflow = "made", records = records }).received)
    assert.equal(400, select(2, call("d1", "failed", { workflow = "made", records = "none" })))

    local failed = helper.wait_until("they come", 20, function() return hello("d2").failed end)
    local keys = {}
    for i, item in ipairs(value.decode(base64.decode(failed.records))) do keys[i] = item[1] end
    table.sort(keys)
    assert.same({ "made", { "made/x/1", "made/x/3" } }, { failed.workflow, keys })
    assert.is_true(call("d2", "failed", { workflow = "made", took = keys }).received)
    assert.is_table(hello("d2").definitions.made, "and then it begins")
  end)
end)

describe("a client that watches several API routes with GET /watch", function()
  it("receives the current response of each call immediately, and a new response whenever it changes", function()
    local _, api, stop <const> = control.start()
    api:sign_in()
    local process = helper.spawn { "curl", "-sSN", "-b", api.jar, api.api .. "/watch?calls=/septa+/users" }
    helper.wait_until("both answers", 10, function()
      return process.out:find('{"call":"/septa","status":200,"body":{"items":[]}}', 1, true)
        and process.out:find('"call":"/users"', 1, true)
    end)
    assert.equal(200, (api:ask("POST", "/septa", { name = "carts" })))
    helper.wait_until("the change", 10, function() return process.out:find '"call":"/septa"[^\n]*carts' end)
    process:kill "sigterm"
    process:wait_end()
    assert.equal(404, (api:ask("GET", "/watch?calls=/nothing")))
    stop()
  end)
end)
