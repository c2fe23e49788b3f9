-- An HTTP response must end where its headers specify. A proxy that pools connections would send any extra bytes to the
-- next client.

local core <const> = require "mycorrizal.core"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.http"
local io_socket <const> = require "mycorrizal.io.socket"
local raw <const> = require "spec.support.raw_http"
local task <const> = require "mycorrizal.task"

local NEXT_RESPONSE <const> = "HTTP/1%.1 200 OK\r\n[^{]-\r\n\r\nnext$"

local function stream(send) send "secret" end

local function deferred(response)
  return { later = function(reply)
    reply(function() return response end)
    return function() end
  end }
end

describe("the HTTP server", function()
  local server, response
  local report <const> = core.report

  before_each(function()
    core.report = function() end -- Several handlers fail on purpose.
    server = assert(http.serve { listen = "127.0.0.1:0", head = 1000 })
    server:route("GET", "/first", { body = 10, patience = "2s" }, function() return response end)
    server:route("GET", "/next", function() return { body = "next" } end)
  end)
  after_each(function()
    core.report = report
    server:close()
  end)

  local function send(request_line, headers, body)
    local request <const> = ("%s\r\nHost: x\r\n%s\r\n%s"):format(request_line, headers or "", body or "")
    return raw.send_then_get(server.address, request, "/next")
  end

  for kind, case in pairs {
    ["a string"] = { 200, { body = "secret" } },
    ["a stream"] = { 200, { body = stream } },
    ["an empty stream"] = { 200, { body = function() end } },
    ["a stream that fails"] = { 200, { body = function(send_part) error(tostring(send_part "secret")) end } },
    ["a deferred string"] = { 200, deferred { body = "secret" } },
    ["a deferred stream"] = { 200, deferred { body = stream } },
    ["a WebSocket"] = { 426, { socket = function(socket) socket:send "secret" end } },
    ["a failed handler"] = { 500, "not a response" },
  } do
    it("sends no body in response to HEAD on a route with " .. kind, function()
      response = case[2]
      for _, version in ipairs { "1.1", "1.0" } do
        local head <const>, rest <const> = send("HEAD /first HTTP/" .. version, "Connection: keep-alive\r\n")
        assert.same({ case[1] }, raw.statuses(head))
        assert.matches("^" .. NEXT_RESPONSE, rest)
      end
    end)
  end

  it("sends no body, Content-Length or Transfer-Encoding with status 204 or 304", function()
    for _, status in ipairs { 204, 304 } do
      for _, body in ipairs { "secret", stream } do
        response = { status = status, body = body }
        local head <const>, rest <const> = send "GET /first HTTP/1.1"
        assert.same({ status }, raw.statuses(head))
        assert.matches("^" .. NEXT_RESPONSE, rest)
        assert.is_nil(head:find "Content%-Length" or head:find "Transfer%-Encoding", head)
      end
    end
  end)

  it("calls a streaming body's function even for HEAD, so that it can clean up, but its send() fails", function()
    local results
    response = { body = function(send_part) results = { send_part "secret" } end }
    send "HEAD /first HTTP/1.1"
    assert.same({}, helper.wait_until("the stream's function", 10, function() return results end))
  end)

  for failure, fail in pairs {
    ["raises an error"] = function() error "broken" end,
    ["returns an error"] = function() return nil, "broken" end,
    ["has a child task that fails"] = function() task.spawn(error, "broken") task.sleep "20s" end,
  } do
    it("does not complete a streamed body whose function " .. failure, function()
      response = { body = function(send_part) send_part "part" return fail() end }
      local connection <close> = assert(io_socket.connect(server.address))
      connection:write "GET /first HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
      assert.matches("part\r\n$", raw.read_all(connection))
      assert.is_nil(connection:read())
    end)
  end

  it("sends no body when it rejects a HEAD request", function()
    assert.matches("^" .. NEXT_RESPONSE, (select(2, send "HEAD /absent HTTP/1.1")))
    for _, headers in ipairs { "Content-Length: 11\r\n", "Expect: x\r\n", "X: a\rb\r\n", ("X: y\r\n"):rep(200) } do
      local head <const>, rest <const> = send("HEAD /first HTTP/1.1", headers)
      assert.matches("\r\nConnection: close\r\n", head)
      assert.equal("", rest)
    end
  end)

  it("responds with 500 if a handler returns a 1xx or out-of-range status", function()
    for _, status in ipairs { 100, 101, 103, 0, 1000, (1 << 32) + 100 } do
      for _, body in ipairs { "secret", stream } do
        response = { status = status, body = body }
        local head <const>, rest <const> = send "GET /first HTTP/1.1"
        assert.same({ 500 }, raw.statuses(head))
        assert.matches("^%b{}\n" .. NEXT_RESPONSE, rest)
      end
    end
  end)

  it("ignores the Content-Length and Transfer-Encoding headers that a handler sets", function()
    local headers <const> = { ["content-length"] = 1, ["Transfer-Encoding"] = "identity" }
    for body, framing in pairs { secret = "content-length: 6", [stream] = "transfer-encoding: chunked" } do
      response = { headers = headers, body = body }
      local found <const> = {}
      for line in send("GET /first HTTP/1.1"):lower():gmatch "[^\r\n]+" do
        if line:find "^content%-length" or line:find "^transfer%-encoding" then found[#found + 1] = line end
      end
      assert.same({ framing }, found)
    end
  end)

  it("does not send 100 Continue to an HTTP/1.0 client", function()
    response = { body = "first" }
    local connection <close> = assert(require("mycorrizal.io.socket").connect(server.address))
    connection:write "GET /first HTTP/1.0\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
    helper.wait_until("the request's headers", 10, function() return server:counts().requests == 1 end)
    connection:write "x"
    assert.same({ 200 }, raw.statuses(raw.read_all(connection)))
  end)

  it("closes the connection if the request's body was not read", function()
    local body <const> = "GET /next HTTP/1.1\r\nHost: x\r\n\r\n"
    for _, target in ipairs { "GET /first", "POST /first", "OPTIONS /first", "POST /absent", "HEAD /absent" } do
      for headers, bytes in pairs {
        [("Content-Length: %d\r\n"):format(#body)] = body,
        ["Transfer-Encoding: chunked\r\n"] = ("%x\r\n%s\r\n0\r\n\r\n"):format(#body, body),
      } do
        local head <const>, rest <const> = send(target .. " HTTP/1.1", headers, bytes)
        assert.matches("\r\nConnection: close\r\n", head)
        assert.same({}, raw.statuses(rest))
      end
    end
  end)
end)
