-- Tests how the HTTP server detects disconnected clients. A waiting request must end and free its slot when its client
-- disconnects. A client that has closed only its sending side must still get its response.

local certificates <const> = require "spec.support.certificates"
local core <const> = require "mycorrizal.core"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.http"
local raw <const> = require "spec.support.raw_http"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local REQUEST <const> = "GET /wait HTTP/1.1\r\nHost: x\r\n\r\n"
local TLS_CLIENT <const> = [[
import socket, ssl, sys
plain = socket.create_connection(("127.0.0.1", int(sys.argv[1])), timeout=10)
tls = ssl.create_default_context(cafile=sys.argv[2]).wrap_socket(plain, server_hostname="localhost")
tls.sendall(sys.argv[3].encode())
tls.close()
]]
-- A client that sends the request and close_notify, and then prints the response. It uses memory buffers, because
-- Python's TLS sockets cannot read after close_notify.
local HALF_CLOSING_TLS_CLIENT <const> = [[
import contextlib, socket, ssl, sys
plain = socket.create_connection(("127.0.0.1", int(sys.argv[1])), timeout=10)
incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
tls = ssl.create_default_context(cafile=sys.argv[2]).wrap_bio(incoming, outgoing, server_hostname="localhost")
def complete(operation):
    while True:
        with contextlib.suppress(ssl.SSLWantReadError):
            return operation()
        plain.sendall(outgoing.read())
        data = plain.recv(65536)
        incoming.write(data) if data else incoming.write_eof()
complete(tls.do_handshake)
tls.write(sys.argv[3].encode())
with contextlib.suppress(ssl.SSLWantReadError):
    tls.unwrap()
with contextlib.suppress(ssl.SSLZeroReturnError, ssl.SSLEOFError):
    while data := complete(tls.read):
        sys.stdout.buffer.write(data)
]]

local function serve_tls(folder)
  certificates.make(folder, "localhost")
  return assert(http.serve {
    listen = "127.0.0.1:0", certificate = folder .. "/localhost/node.pem", key = folder .. "/localhost/node.key",
  })
end

local function run_tls_client(program, server, folder, request)
  return helper.run_program { "python3", "-c", program, server.address:match "%d+$", folder .. "/ca.pem", request }
end

local function wait_until(what, is_done) return helper.wait_until(what, 5, is_done) end

-- Each handler waits without writing anything, and calls on_left() when it is notified of the client's disconnect.
local HANDLERS <const> = {
  ["a handler that waits"] = function(request, on_left)
    task.await(function(callback)
      request.left = callback
      return true
    end)
    on_left()
  end,
  ["a deferred response"] = function(_, on_left)
    return { later = function() return on_left end }
  end,
  ["an event stream"] = function(request, on_left)
    return { headers = { ["content-type"] = "text/event-stream; charset=utf-8" }, body = function(send)
      task.await(function(callback)
        request.left = callback
        return true
      end)
      if not send "data: x\n\n" then on_left() end
    end }
  end,
}

describe("an HTTP client that disconnects", function()
  local server

  before_each(function()
    server = assert(http.serve { listen = "127.0.0.1:0", requests = 1 })
    server:route("GET", "/next", function() return { body = "next" } end)
    collectgarbage "stop" -- The server must free a request slot without the garbage collector.
  end)
  after_each(function()
    collectgarbage "restart"
    server:close()
  end)

  local function assert_slots_are_free()
    wait_until("the connection to close", function() return server:counts().connections == 0 end)
    assert.equal(200, raw.curl("http://" .. server.address .. "/next").status)
  end

  for kind, handle in pairs(HANDLERS) do
    for way, client in pairs {
      ["closes"] = {},
      ["closes before the handler is ready"] = { is_early = true },
      ["uses HTTP/1.0"] = { request = "GET /wait HTTP/1.0\r\n\r\n" },
      ["has sent a CRLF"] = { request = REQUEST .. "\r\n" },
      ["has sent the start of another request"] = { more = "GET /next HT" },
      ["has filled the input buffer"] = { more = REQUEST:rep(1200) },
      ["resets the connection"] = { resets = true },
    } do
      it(("causes the server to cancel %s (the client %s)"):format(kind, way), function()
        local has_started, has_closed, left_count = false, false, 0
        server:route("GET", "/wait", function(request)
          has_started = true
          if client.is_early then
            wait_until("the client to close", function() return has_closed end)
            -- After this round trip, the server has seen the disconnect.
            raw.curl("http://" .. server.address .. "/absent")
          end
          return handle(request, function() left_count = left_count + 1 end)
        end)
        local connection <const> = assert(socket.connect(server.address))
        connection:write(client.request or REQUEST)
        wait_until("the handler", function() return has_started end)
        if kind == "an event stream" and not client.is_early then connection:read() end
        if client.more then connection:write(client.more) end
        if client.resets then assert(connection.handle:close_reset()) else connection:close() end
        has_closed = true
        wait_until("the notification", function() return left_count > 0 end)
        assert_slots_are_free()
        assert.equal(1, left_count)
      end)
    end
  end

  for _, case in ipairs {
    { "a deferred response", "closed its sending side", "^HTTP" },
    { "a deferred response", "filled the input buffer", "^HTTP", more = REQUEST:rep(1200) },
    { "an event stream", "closed its sending side", ("\n:\n.*"):rep(4) },
  } do
    it(("causes the server to cancel %s (the client had earlier %s)"):format(case[1], case[2]), function()
      local has_left, received = false, ""
      server:route("GET", "/wait", function(request)
        return HANDLERS[case[1]](request, function() has_left = true end)
      end)
      local connection <const> = assert(socket.connect(server.address))
      connection:write(REQUEST .. (case.more or ""))
      if not case.more then assert(connection.handle:shutdown()) end
      repeat received = received .. assert(connection:read()) until received:find(case[3])
      connection:close() -- No received data is unread, so the close sends no TCP reset.
      wait_until("the notification", function() return has_left end)
      assert_slots_are_free()
    end)
  end

  it("frees the connection of an event stream whose handler has no disconnect callback", function()
    local is_over
    server:route("GET", "/wait", function()
      return { headers = { ["Content-Type"] = "text/event-stream" }, body = function()
        helper.wait_until("the end of the test", 20, function() return is_over end)
      end }
    end)
    finally(function() is_over = true end)
    local connection <const> = assert(socket.connect(server.address))
    connection:write(REQUEST)
    connection:read()
    connection:close()
    assert_slots_are_free()
  end)

  it("is detected on a TLS connection", function()
    local folder <const>, has_left = helper.new_folder(), false
    finally(function() helper.remove(folder) end)
    local secure <close> = serve_tls(folder)
    secure:route("GET", "/wait", function(request)
      return HANDLERS["a deferred response"](request, function() has_left = true end)
    end)
    run_tls_client(TLS_CLIENT, secure, folder, REQUEST)
    wait_until("the notification", function() return has_left end)
  end)

  it("does not stop the server if the handler's disconnect callback raises an error", function()
    local report <const>, logged, has_started = core.report, nil, false
    core.report = function(message) logged = message end
    finally(function() core.report = report end)
    server:route("GET", "/wait", function()
      has_started = true
      return { later = function() return function() error "the mistake" end end }
    end)
    local connection <const> = assert(socket.connect(server.address))
    connection:write(REQUEST)
    wait_until("the handler", function() return has_started end)
    connection:close()
    assert.matches("the mistake", wait_until("the log", function() return logged end))
    assert_slots_are_free()
  end)
end)

describe("an HTTP client that has closed only its sending side", function()
  local DELAY <const> = "400ms" -- longer than the server needs to notice a closed connection
  local server, has_left

  before_each(function() server, has_left = assert(http.serve { listen = "127.0.0.1:0" }), false end)
  after_each(function() server:close() end)

  local function on_left() has_left = true end

  local function half_close(request, handler)
    server:route("GET", "/wait", handler)
    local connection <const> = assert(socket.connect(server.address))
    connection:write(request)
    assert(connection.handle:shutdown())
    return connection
  end

  local function stream(headers, first, second)
    return function(request)
      request.left = on_left
      return { headers = headers, body = function(send)
        send(first)
        task.sleep(DELAY)
        send(second)
      end }
    end
  end

  for kind, handler in pairs {
    ["a handler that has a disconnect callback"] = function(request)
      request.left = on_left
      task.sleep(DELAY)
      return { body = "late" }
    end,
    ["a handler that replies later"] = function()
      return { later = function(reply)
        task.start(function()
          task.sleep(DELAY)
          reply(function() return { body = "late" } end)
        end)
        return on_left
      end }
    end,
  } do
    it("gets both pipelined responses from " .. kind, function()
      local connection <close> = half_close(REQUEST:rep(2), handler)
      assert.matches("^" .. ("HTTP/1%.1 200 OK\r\n.-\r\n\r\nlate"):rep(2) .. "$", raw.read_all(connection))
      assert.is_false(has_left)
    end)
  end

  for request, rest in pairs {
    ["GET /wait HTTP/1.0\r\n\r\n"] = "late$",
    ["HEAD /wait HTTP/1.0\r\n\r\n"] = "$",
    ["HEAD /wait HTTP/1.1\r\nHost: x\r\n\r\n" .. REQUEST] = "HTTP/1%.1 200 OK\r\n.-\r\n\r\nlate$",
  } do
    it(("gets an intact status line for %s, also over TLS"):format(request:match "[^\r]*"), function()
      local function respond_late(waiting)
        waiting.left = on_left
        task.sleep(DELAY)
        return { body = "late" }
      end
      local expected <const> = "^HTTP/1%.1 200 OK\r\n.-\r\n\r\n()"
      local function check(response) assert.matches("^" .. rest, response:sub(assert(response:match(expected)))) end
      local connection <close> = half_close(request, respond_late)
      local first <const> = connection:read()
      assert.matches("^HT?T?$", first)
      check(first .. raw.read_all(connection))
      local folder <const> = helper.new_folder()
      finally(function() helper.remove(folder) end)
      local secure <close> = serve_tls(folder)
      secure:route("GET", "/wait", respond_late)
      local ran <const> = run_tls_client(HALF_CLOSING_TLS_CLIENT, secure, folder, request)
      assert.equal("", ran.err)
      check(ran.out)
      assert.is_false(has_left)
    end)
  end

  it("gets a slow response in one write if the handler has no disconnect callback", function()
    local connection <close> = half_close(REQUEST, function()
      task.sleep(DELAY)
      return { body = "late" }
    end)
    assert.matches("^HTTP/1%.1 200 OK\r\n.*late$", connection:read())
  end)

  local EVENTS <const> = { ["Content-Type"] = "text/event-stream" }
  for kind, case in pairs {
    ["an event stream"] = { EVENTS, "data: a\n\n", "data: b\n\n", "data: a\n\n[:\n]*data: b\n\n" },
    ["an event stream that pauses within a line"] = { EVENTS, "data: a", "b\n\n", "[:\n]*data: ab\n\n" },
    ["an encoded event stream"] = {
      { ["Content-Type"] = "text/event-stream", ["Content-Encoding"] = "br" }, "a\n", "b\n", "a\nb\n",
    },
    ["a download"] = { {}, "a\n", "b\n", "a\nb\n" },
  } do
    it("receives the complete body of " .. kind, function()
      local connection <close> = half_close("GET /wait HTTP/1.0\r\n\r\n", stream(table.unpack(case, 1, 3)))
      assert.matches("^HTTP/1%.1 200 OK\r\n.-\r\n\r\n" .. case[4] .. "$", raw.read_all(connection))
      assert.is_false(has_left)
    end)
  end
end)
