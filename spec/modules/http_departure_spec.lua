-- Catches a request that still waits for events, and holds its slot, after its client has left.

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
tls.unwrap()
]]

local function wait_until(what, is_done) return helper.wait_until(what, 5, is_done) end

-- Each handler waits without writing anything, and calls on_left() when it learns that the client has left.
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

describe("a client that leaves", function()
  local server

  before_each(function()
    server = assert(http.serve { listen = "127.0.0.1:0", requests = 1 })
    server:route("GET", "/next", function() return { body = "next" } end)
    collectgarbage "stop" -- A slot must not wait for the garbage collector.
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
      ["resets the connection"] = { resets = true },
    } do
      it(("ends %s if it %s"):format(kind, way), function()
        local has_started, has_closed, left_count = false, false, 0
        server:route("GET", "/wait", function(request)
          has_started = true
          if client.is_early then
            wait_until("the client to close", function() return has_closed end)
            raw.curl("http://" .. server.address .. "/absent") -- The server has now seen the end of the input.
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

  it("frees the connection of an event stream whose handler does not ask to be notified", function()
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

  it("is noticed over TLS, if it ends the session but not the connection", function()
    local folder <const>, has_left = helper.new_folder(), false
    finally(function() helper.remove(folder) end)
    certificates.make(folder, "localhost")
    local secure <close> = assert(http.serve {
      listen = "127.0.0.1:0", certificate = folder .. "/localhost/node.pem", key = folder .. "/localhost/node.key",
    })
    secure:route("GET", "/wait", function(request)
      return HANDLERS["a deferred response"](request, function() has_left = true end)
    end)
    helper.run_program { "python3", "-c", TLS_CLIENT, secure.address:match "%d+$", folder .. "/ca.pem", REQUEST }
    assert.is_true(has_left)
    assert.equal(1, secure:counts().answered[503])
  end)

  it("does not stop the server if the callback raises an error", function()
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

  it("still gets a whole download if it has closed only its sending side", function()
    server:route("GET", "/wait", function(request)
      return { body = function(send)
        task.await(function(callback)
          request.left = callback
          return true
        end)
        send "all of it"
      end }
    end)
    local connection <close> = assert(socket.connect(server.address))
    connection:write(REQUEST)
    assert(connection.handle:shutdown())
    assert.matches("\r\nall of it\r\n0\r\n\r\n$", raw.read_all(connection))
  end)
end)
