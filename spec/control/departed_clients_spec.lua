-- Checks that a route stops waiting when its client disconnects, directly or behind a proxy.

local control <const> = require "spec.support.control"
local helper <const> = require "spec.support.helper"
local loop <const> = require "mycorrizal.io.loop"
local nginx <const> = require "spec.support.nginx"
local raw <const> = require "spec.support.raw_http"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local SLOTS <const> = 1000 -- A node accepts this many long polls, and as many event streams.
local PROMPTLY_MS <const> = 5000 -- This is less than the shortest keep-alive interval of an event stream.
local LONG_POLL <const> = "GET /values/shop/absent?wait=60s"
local EVENT_STREAMS <const> = {
  "GET /changes/shop", "GET /subjects/quiet", "GET /streams/orders/follow", "GET /events", "GET /watch?calls=/roles",
}

describe("the control plane's HTTP server", function()
  local api, stop, address, proxy

  setup(function()
    api, stop = select(2, control.start(nil, "rate = 0"))
    address = api.api:match "//([^/]+)"
    api:sign_in()
    api.credential = select(2, api:ask("PUT", "/users/shop", { role = "admin" })).credential
    assert.equal(200, (api:ask("POST", "/septa", { name = "shop", shards = 1 })))
    assert.equal(200, (api:ask("POST", "/streams", { name = "orders" })))
    proxy = nginx.start { plain = ("LISTEN; location / { proxy_pass http://%s; }"):format(address) }
  end)
  teardown(function()
    proxy:close()
    stop()
  end)

  local function send(route, to)
    local connection <const> = assert(socket.connect(to or address))
    local method <const>, path <const> = route:match "^(%u+) (.*)$"
    connection:write(("%s /api/v1%s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\n%s\r\n"):format(
      method, path, api.credential, method == "GET" and 'If-None-Match: "0"\r\n' or ""))
    return connection
  end

  local function half_close(route)
    local connection <const> = send(route)
    assert(connection.handle:shutdown())
    return connection
  end

  local function read_until(connection, pattern)
    local received = ""
    repeat received = received .. assert(connection:read()) until received:find(pattern)
  end

  local function wait_for_close(connection)
    local filter <const> = ("src %s and dport = :%d"):format(address, connection.handle:getsockname().port)
    connection:close()
    helper.wait_until("the node to close its side", PROMPTLY_MS / 1000, function()
      return helper.run_program { "ss", "-Htn", filter }.out == ""
    end)
  end

  for _, route in ipairs(EVENT_STREAMS) do
    it("closes the event stream " .. route .. " when its client disconnects", function()
      local connection <const> = send(route)
      assert.same({ 200 }, raw.statuses(connection:read()))
      wait_for_close(connection)
    end)
  end

  it("still reports a change to a client that has half-closed its connection", function()
    local poll <close> = half_close "GET /values/shop/late?wait=60s"
    local events <close> = half_close "GET /changes/shop"
    task.sleep "600ms" -- This is longer than the node needs to notice a closed connection.
    assert.equal(200, (api:ask("PUT", "/values/shop/late", { 1 })))
    assert.same({ 200 }, raw.statuses(raw.read_all(poll)))
    read_until(events, '"late"')
  end)

  it("waits the full timeout of a request/reply call if the client has half-closed its connection", function()
    local subscriber <close> = send "GET /subjects/slow"
    read_until(subscriber, "ready")
    local start_ms <const>, requester <close> = loop.now_ms(), half_close "POST /subjects/slow?wait=1s"
    assert.same({ 504 }, raw.statuses(raw.read_all(requester)))
    assert.is_true(loop.now_ms() - start_ms > 900)
  end)

  it("stops waiting for a reply when the requester disconnects, but still publishes the request", function()
    local subscriber <close> = send "GET /subjects/unanswered"
    read_until(subscriber, "ready")
    wait_for_close(send "POST /subjects/unanswered?wait=60s")
    read_until(subscriber, '"subject":"unanswered"')
  end)

  it("completes a write even if its client disconnects before the response", function()
    send("PUT /values/shop/written"):close()
    helper.wait_until("the value", 10, function() return api:ask("GET", "/values/shop/written") == 200 end)
  end)

  for route, probe in pairs {
    [LONG_POLL] = { "GET /values/shop/absent?wait=1ms", 304 }, ["GET /subjects/quiet"] = { "GET /subjects/quiet", 200 },
  } do
    it("accepts a request again, at its limit of waiting requests, after a client of " .. route
      .. " disconnects from a reverse proxy (nginx)", function()
      local function probe_status(to)
        local connection <close> = send(probe[1], to)
        return raw.statuses(connection:read())[1]
      end
      local proxy_address <const> = "127.0.0.1:" .. proxy.ports.plain
      local proxied <close>, direct <const> = send(route, proxy_address), {}
      finally(function()
        for _, connection in ipairs(direct) do connection:close() end
      end)
      helper.wait_until("nginx's request", 10, function() return probe_status(proxy_address) == probe[2] end)
      for i = 1, SLOTS - 1 do direct[i] = send(route) end
      helper.wait_until("all slots to be taken", 30, function()
        -- Adds a client, in case an earlier client was rejected while a probe held the last slot.
        direct[#direct + 1] = send(route)
        return probe_status() == 503
      end)
      proxied:close()
      helper.wait_until("a free slot", PROMPTLY_MS / 1000, function() return probe_status() == probe[2] end)
    end)
  end

  it("serves 1,000 concurrent requests with tokens that it has not verified before", function()
    local credentials <const>, requests <const> = {}, {}
    for i = 1, 4 do credentials[i] = select(2, api:ask("PUT", "/users/u" .. i, { role = "admin" })).credential end
    for i = 1, 1000 do
      requests[i] = task.spawn(function()
        local connection <close> = assert(socket.connect(address))
        connection:write(("GET /api/v1/values/shop/absent HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\n\r\n")
          :format(credentials[i % 4 + 1]))
        return raw.statuses(connection:read())[1]
      end)
    end
    for _, request in ipairs(requests) do assert.equal(404, request:join()) end
  end)
end)
