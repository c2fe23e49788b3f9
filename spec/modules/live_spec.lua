-- Tests `pulse workflow tap` and `pulse workflow try`. A tap must not block its workflow, a dry run must end and write
-- nothing, and unauthorized users must not see records.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("a workflow's records", function()
  local folder, node, api, bearer

  local function said(pattern)
    return helper.wait_until(pattern, 10, function()
      local log <close> = io.open(folder .. "/api-1.log")
      return log and log:read("a"):match(pattern)
    end)
  end

  before_each(function()
    folder = helper.new_folder()
    local flow = helper.write(folder .. "/made.lua", ([[return {
      { "generate", rate = 2000, fields = { id = "number" } },
      { "filter", where = "id %% 2 == 0" },
      function(made) made.half = made.id // 2 end,
      { "file", path = "%s/made.jsonl" },
    }]]):format(folder))
    local config = helper.write(folder .. "/node.lua", ([[return {
      modules = { { "control", listen = "127.0.0.1:0" } }, workflows = { "%s", published = "connections" },
      connections = { logs = { "file", path = "%s/logs.jsonl" }, out = { "file", path = "%s/out.jsonl" } },
    }]]):format(flow, folder, folder))
    node = helper.start_node(folder, "--config", config)
    api = said "control: listening on (%S+)"
    said "workflow made started"
  end)
  after_each(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  local function pulse(...)
    local answer = helper.pulse(node, { ... })
    return answer.status, answer.out, answer.err
  end

  local function lines(text)
    local out = {}
    for line in text:gmatch "[^\n]+" do out[#out + 1] = json.decode(line) end
    return out
  end

  local function sign_in(role)
    bearer = "Authorization: Bearer " .. select(2, pulse("user", "set", role, "--role", role)):match "%S+"
  end

  local function post(path, body)
    local answer = helper.run_program { "curl", "-sS", "-m", "20", "-H", bearer, "-H", "Content-Type: application/json",
      "-d", json.encode(body), api .. path }
    return assert(json.decode(answer.out), answer.err)
  end

  it("are sampled at each step by `pulse workflow tap` while the workflow keeps running", function()
    local status, out = pulse("workflow", "tap", "made", "--records", "25", "--json", "--numbers")
    assert.equal(0, status)
    local count, numbers = 0, {}
    for _, item in ipairs(lines(out)) do
      if item.numbers then
        numbers[#numbers + 1] = item.numbers.steps[1].sent
      else
        count = count + 1
        local first, filtered, last = table.unpack(item.steps)
        local id = json.decode(first.json).id
        assert.equal(id % 2 == 0 and first.json or nil, filtered.json)
        assert.equal(filtered.json and id // 2, last and json.decode(last.json).half)
      end
    end
    assert.equal(25, count)
    assert.is_true(#numbers >= 2, "ten records a second, and no more")
    assert.is_true(numbers[#numbers] > numbers[1])
    local first, last
    helper.wait_until("a lower rate after the filter", 20, function()
      local shown = json.decode(select(2, pulse("workflow", "show", "made", "--json")))
      first, last = shown.connections[1], shown.connections[3]
      return first.rate > last.rate and last.rate > 0
    end)
    assert.same({ "generate", "filter", "function", "file" }, { first.from, first.to, last.from, last.to })
    assert.is_true(last.records > 0)
  end)

  it("are shown before and after one step by `pulse workflow tap --step`, which rejects an unknown step", function()
    local _, out = pulse("workflow", "tap", "made", "--records", "1", "--json", "--step", "3")
    assert.same({ "filter", "function" }, { lines(out)[1].steps[1].step, lines(out)[1].steps[2].step })
    local status, _, err = pulse("workflow", "tap", "made", "--step", "filtre")
    assert.equal(2, status)
    assert.matches("made has no step 'filtre'; its steps are generate, filter, function, file", err, 1, true)
  end)

  it("are streamed as server-sent events only to authorized users", function()
    pulse("role", "set", "watcher", "hypha:read:workflows")
    sign_in "reader"
    local process = helper.spawn { "curl", "-sSN", "-H", bearer, api .. "/workflows/made/tap" }
    local event = helper.wait_until("a record", 10, function()
      return process.out:find "event: numbers\n" and process.out:match "\n\ndata: ([^\n]*)"
    end)
    process:kill "sigterm"
    process:wait_end()
    assert.equal("generate", json.decode(event).source)
    local _, out = pulse("audit", "--json")
    assert.matches('"workflow tap"', out, 1, true)
    sign_in "watcher"
    local refused = helper.run_program { "curl", "-sS", "-H", bearer, api .. "/workflows/made/tap" }
    assert.equal("EDENIED", json.decode(refused.out).code)
  end)

  it("are read from the real source by `pulse workflow try`, but not written to the destination", function()
    helper.write(folder .. "/logs.jsonl", '{"id":1}\n{"id":2}\n')
    local file = helper.write(folder .. "/logs.lua", [[return {
      { "file", connection = "logs" }, { "filter", where = "id > 1" }, { "file", connection = "out" } }]])
    local status, out, err = pulse("workflow", "try", file)
    assert.equal(0, status, err)
    assert.matches('record 1\n  file    {"id":1}\n  filter  dropped\n'
      .. 'record 2\n  file    {"id":2}\n  filter  unchanged\n', out, 1, true)
    assert.is_nil(io.open(folder .. "/out.jsonl"))
    local other = helper.write(folder .. "/other.lua", 'return { { "file", path = "/etc/passwd" }, { "stdout" } }')
    status, out, err = pulse("workflow", "try", other)
    assert.same({ 2, "" }, { status, out })
    assert.matches("external systems only through a connection", err, 1, true)
  end)

  it("can be supplied by the caller in a dry run, so that no external system is contacted", function()
    sign_in "reader"
    local found = post("/definitions/try", {
      path = 'a.lua\nreturn { { "postgres-changes", connection = "none" }, function(made)\n'
        .. 'local function spin() while true do end end '
        .. 'if made.id == 2 then xpcall(spin, spin) end made.new = true end, { "postgres", connection = "none", '
        .. 'table = "b" } }',
      given = { { id = 1 }, { id = 2 } },
    })
    assert.is_table(found.records, found.detail)
    local first, second = found.records[1].steps, found.records[2].steps
    assert.same({ '{"id":1}', '{"id":1,"new":true}' }, { first[1].json, first[2].json })
    assert.matches("the function took too long", second[2].failed)
    assert.equal("EDENIED", post("/definitions/try", { path = "made" }).code, "the cluster's take more")
  end)
end)
