-- Checks that a retried call is not executed twice, that an idempotency key cannot be reused for a different request,
-- and that a client cannot overload a node.

local clusters = require "spec.support.cluster"
local control = require "spec.support.control"
local helper = require "spec.support.helper"

describe("a request with an idempotency key", function()
  local cluster, one, other
  setup(function()
    cluster = clusters.new({ "n1", "n2" }, { expect = 2 })
    local config = 'return { modules = { { "control", listen = "127.0.0.1:0" } } }'
    cluster.options.args = { "--config", helper.write(cluster.folder .. "/node.lua", config) }
    cluster:start { "n1", "n2" }
    local credential = cluster:pulse("n1", "user", "set", "ada", "--role", "operator").out:match "%S+"
    one = control.of(cluster.nodes.n1.log, cluster.folder)
    other = control.of(cluster.nodes.n2.log, cluster.folder)
    one.credential, other.credential = credential, credential
  end)
  teardown(function() cluster:close() end)

  local function push(api, key, data, queue)
    return api:ask("POST", "/jobs/" .. (queue or "mails"), { data = data }, "-H", "Idempotency-Key: " .. key)
  end

  it("is executed once, whichever node receives the retry", function()
    local status, first = push(one, "k-1", "hello")
    assert.equal(200, status, first and first.detail)
    local again, answer = push(other, "k-1", "hello")
    assert.same({ 200, first }, { again, answer }, "the same answer")
    local _, jobs = one:ask("GET", "/jobs/mails")
    assert.equal(1, #jobs.items)
    assert.equal(200, (push(other, "k-2", "hello")))
    assert.equal(2, #select(2, one:ask("GET", "/jobs/mails")).items)
  end)

  it("is rejected if the key is too long, or was used for a different request", function()
    push(one, "k-3", "hello", "notes")
    assert.equal(422, (push(other, "k-3", "bye", "notes")))
    assert.equal(422, (push(other, "k-3", "hello", "letters")))
    assert.equal(400, (push(one, ("k"):rep(256), "hello")))
  end)

  it("is executed on a retry if the first attempt failed with an error", function()
    local function pause() return (one:ask("POST", "/schedules/nightly/pause", nil, "-H", "Idempotency-Key: k-4")) end
    assert.equal(404, pause())
    assert.equal(200, (one:ask("POST", "/schedules", { name = "nightly", line = "0 3 * * *", subject = "reports" })))
    assert.equal(200, pause())
  end)

  it("gets status 409 on a retry if the first response contained a secret, "
    .. "because such a response is not stored", function()
    local function invite(api) return api:ask("POST", "/daemons/invitations", {}, "-H", "Idempotency-Key: k-6") end
    local status, found = invite(one)
    assert.equal(200, status)
    assert.is_string(found.token)
    local again, problem = invite(other)
    assert.same({ 409, "EEXISTS" }, { again, problem.code })
    assert.is_nil(cluster:pulse("n1", "scan", "_answers").out:find(found.token, 1, true))
  end)
end)

describe("an HTTP client that exceeds the API's limits", function()
  local api, stop
  setup(function()
    local _
    _, api, stop = control.start(nil, "rate = 1")
    api:sign_in()
  end)
  teardown(function() stop() end)

  it("gets status 429 with Retry-After, and succeeds after waiting", function()
    local status, problem, headers
    for _ = 1, 20 do
      status, problem, headers = api:ask("GET", "/status")
      if status ~= 200 then break end
    end
    assert.same({ 429, "1", "rate limit of 1 requests per second exceeded: retry in one second" },
      { status, headers["retry-after"], problem.detail })
    helper.wait_until("a turn", 10, function() return api:ask("GET", "/status") == 200 end)
  end)

  it("gets status 413 for an oversized body", function()
    local status, problem = api:ask("POST", "/septa", '{"name": "' .. ("x"):rep(100 * 1024) .. '"}')
    assert.is_true(status == 400 or status == 429, problem.detail)
    local file = helper.write(api.jar .. ".json", ("x"):rep(1100 * 1024))
    status, problem = api:ask("POST", "/septa", "@" .. file)
    assert.same({ 413, "the request body exceeds the limit of 1048576 bytes" }, { status, problem.detail })
  end)
end)
