-- Tests the HTTP server's request parsing, handlers, graceful shutdown, listen addresses and TLS.

local raw <const> = require "spec.support.raw_http"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.http"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local curl <const>, read_all <const>, statuses <const> = raw.curl, raw.read_all, raw.statuses

describe("the HTTP server", function()
  local server, url, folder

  local function serve(options)
    options = options or {}
    options.listen = "127.0.0.1:0"
    server = assert(http.serve(options))
    url = (options.certificate and "https://" or "http://") .. server.address
    server:route("POST", "/echo", function(request) return { body = request.body } end)
    return server
  end

  before_each(function() folder = helper.new_folder() end)
  after_each(function()
    if server then server:close() end
    server = nil
    helper.remove(folder)
  end)

  describe("receives a request that", function()
    it("has path parameters, a query, headers and a body, and passes them and the method to the handler", function()
      serve():route("PUT", "/a/:one/*rest", function(request)
        return { status = 201, headers = { ["X-Answer"] = "yes" }, body = json.encode(request) }
      end)
      local many = { "-H", "X-Many: a", "-H", "X-Many: b", "--data", "text" }
      local got = curl("-X", "PUT", url .. "/a/b%20c/d/e?f=g%26+h&i", table.unpack(many))
      assert.equal(201, got.status)
      assert.matches("\r\nX%-Answer: yes\r\n", got.head)
      local request = json.decode(got.body)
      assert.same({ one = "b c", rest = "d/e" }, request.params)
      assert.same({ f = "g& h", i = "" }, request.query)
      assert.same({ "PUT", "/a/b%20c/d/e", "text", "127.0.0.1", "a, b" },
        { request.method, request.path, request.body, request.client, request.headers["x-many"] })
    end)

    it("has an unknown path, a wrong method, or the method OPTIONS or HEAD, and responds automatically", function()
      serve():route("GET", "/page", function() return { body = "text" } end)
      assert.equal(404, curl(url .. "/pag").status)
      assert.matches("\r\nAllow: GET, HEAD, OPTIONS\r\n", curl("-X", "DELETE", url .. "/page").head)
      assert.equal(405, curl("-X", "DELETE", url .. "/page").status)
      assert.equal(204, curl("-X", "OPTIONS", url .. "/page").status)
      local head = curl("-I", url .. "/page")
      assert.same({ 200, "" }, { head.status, head.body })
      assert.matches("\r\nContent%-Length: 4\r\n", head.head)
    end)

    it("has a large body of known or unknown length, and passes the body on intact", function()
      serve()
      local file = helper.write(folder .. "/body", ("0123456789abcdef"):rep(1 << 18))
      for _, length in ipairs { "X: y", "Transfer-Encoding: chunked" } do
        local ran = helper.run_program {
          "curl", "-sS", "-H", length, "--data-binary", "@" .. file, "-o", folder .. "/back", url .. "/echo",
        }
        assert.equal("", ran.err)
        assert.equal(0, helper.run_program({ "cmp", file, folder .. "/back" }).status)
      end
    end)

    it("is split across packets at any byte or is pipelined, and parses it correctly", function()
      serve()
      local head = "POST /echo HTTP/1.1\r\nHost: x\r\n"
      local one = head .. "Content-Length: 3\r\n\r\none"
      local last = head .. "Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n3\r\ntwo\r\n0\r\n\r\n"
      for cut = 1, #one + #last, 7 do
        local connection <close> = assert(stream.connect(server.address))
        connection:write((one .. last):sub(1, cut))
        task.yield()
        connection:write((one .. last):sub(cut + 1))
        local answers = read_all(connection)
        assert.same({ 200, 200 }, statuses(answers))
        assert.matches("\r\n\r\none.*\r\n\r\ntwo$", answers)
      end
    end)

    it("follows an extra CRLF split across two packets, and parses it correctly", function()
      local connection <close> = assert(stream.connect(serve().address))
      connection:write "POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx\r"
      assert.same({ 200 }, statuses(connection:read()))
      connection:write "\nGET /absent HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
      assert.same({ 404 }, statuses(read_all(connection)))
    end)

    it("follows an extra CRLF and a pause longer than the header timeout, and serves it", function()
      local connection <close> = assert(stream.connect(serve({ patience = "200ms" }).address))
      connection:write "POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx\r\n"
      assert.same({ 200 }, statuses(connection:read()))
      assert.equal("", read_all(assert(stream.connect(server.address)))) -- Wait until an idle connection times out.
      connection:write "GET /absent HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
      assert.same({ 404 }, statuses(read_all(connection)))
    end)

    it("has unescaped UTF-8 in its path and query, and passes the text on unchanged", function()
      serve():route("GET", "/städte/:name", function(request)
        return { body = request.params.name .. request.query.q }
      end)
      assert.equal("Köln東京", curl("--request-target", "/städte/Köln?q=東京", url).body)
      assert.matches('"status":400.*percent%-encode', curl("--request-target", "/städte/x?q=\xff", url).body)
    end)

    it("percent-encodes a fixed segment of its route, and still passes the parameters", function()
      serve():route("GET", "/städte/_a*b/:name/x/*rest", function(request)
        return { body = json.encode(request.params) }
      end)
      local got = curl("--request-target", "/st%C3%A4dte/_a*b/K%C3%B6ln/%78/a/%2541", url)
      assert.same({ name = "Köln", rest = "a/%41" }, json.decode(got.body))
    end)

    it("is malformed, and responds with an error status", function()
      serve { head = 1000 }
      for bytes, status in pairs {
        ["hello\r\n\r\n"] = 400, ["GET / HTTP/1.1\r\n\r\n"] = 400, ["\22\3\1\2"] = 400,
        ["GET / HTTP/1.1\r_Host: x\r\n\r\n"] = 400,
        ["POST /echo HTTP/1.1\r\nHost: x\r\nX: a\r_Content-Length: 1\r\n\r\nx"] = 400,
        ["POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n1;a\rb\r\nx\r\n0\r\n\r\n"] = 400,
        ["POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nX: a\rb\r\n\r\n"] = 400,
        ["GET /" .. ("x"):rep(1000)] = 431, ["GET / HTTP/3.1\r\n\r\n"] = 505,
      } do
        local connection <close> = assert(stream.connect(server.address))
        connection:write(bytes)
        assert.same({ status }, statuses(read_all(connection)))
      end
    end)
  end)

  describe("runs a handler that", function()
    it("waits, and serves other requests meanwhile", function()
      local was_answered
      serve():route("GET", "/slow", function()
        helper.wait_until("the other answer", 10, function() return was_answered end)
        return { body = "slow" }
      end)
      local slow = task.spawn(curl, url .. "/slow")
      assert.equal("fast", curl("--data", "fast", url .. "/echo").body)
      was_answered = true
      assert.equal("slow", slow:join().body)
    end)

    it("defers its response, and notifies the handler if the request times out first", function()
      local reply, has_left
      serve():route("GET", "/news", { patience = "2s" }, function()
        return { later = function(fn)
          reply = fn
          return function() has_left = true end
        end }
      end)
      local asked = task.spawn(curl, url .. "/news")
      helper.wait_until("a question", 10, function() return reply end)(function() return { body = "new" } end)
      assert.equal("new", asked:join().body)
      assert.is_nil(has_left)
      reply(function() error "it was answered" end)
      reply = nil
      assert.equal(503, curl(url .. "/news").status)
      helper.wait_until("a word", 10, function() return has_left end)
    end)

    it("raises an error, and then responds with 500 and logs the error without sending it to the client", function()
      local core <const> = require "mycorrizal.core"
      local report, said = core.report, {}
      core.report = function(message) said[#said + 1] = message end
      finally(function() core.report = report end)
      serve():route("GET", "/raise", function() error "the secret" end)
      server:route("GET", "/wrong", function() return { headers = { ["X-Two"] = "a\r\nb: c" } } end)
      local got = curl(url .. "/raise")
      assert.equal(500, got.status)
      assert.not_matches("secret", got.body)
      assert.matches("http: GET /raise: .*the secret", said[1])
      assert.equal(500, curl(url .. "/wrong").status)
    end)

    it("exceeds its timeout, and then responds with 503 and discards the handler's late response", function()
      local was_refused, done
      serve():route("GET", "/late", { patience = "100ms" }, function()
        helper.wait_until("the refusal", 20, function() return was_refused end)
        done = true
        return { body = "late" }
      end)
      local connection <close> = assert(stream.connect(server.address))
      connection:write("GET /late HTTP/1.1\r\nHost: x\r\n\r\n")
      assert.same({ 503 }, statuses(connection:read()))
      was_refused = true
      helper.wait_until("the handler", 20, function() return done end)
      connection:write("GET /none HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
      assert.same({ 404 }, statuses(read_all(connection)))
    end)

    it("streams its response, and applies backpressure to the handler", function()
      local sent, PART <const> = 0, ("x"):rep(1 << 16)
      serve():route("GET", "/parts", function()
        return { body = function(send)
          for _ = 1, 320 do
            if not send(PART) then return end
            sent = sent + 1
          end
        end }
      end)
      local connection <close> = assert(stream.connect(server.address))
      connection:write("GET /parts HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
      helper.wait_until("the first part", 20, function() return sent > 0 end)
      local before
      helper.wait_until("back-pressure", 20, function() -- The body exceeds the socket and stream buffers.
        local stands = sent == before
        before = sent
        task.sleep "100ms"
        return stands
      end)
      assert.is_true(sent < 300)
      local whole = read_all(connection)
      assert.equal(320, sent)
      assert.equal(320, select(2, whole:gsub("\r\n10000\r\n", "")))
      assert.matches("\r\n0\r\n\r\n$", whole)
    end)

    it("streams its response, and notifies the handler when the client disconnects", function()
      local result = "none"
      serve():route("GET", "/events", function()
        return { body = function(send)
          repeat
            result = send("data: x\n\n")
            task.sleep "10ms"
          until not result
        end }
      end)
      local connection = assert(stream.connect(server.address))
      connection:write("GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
      connection:read()
      connection:close()
      helper.wait_until("the end", 20, function() return result == nil end)
    end)

    it("streams its response, and reports a closed connection to the handler after one more write", function()
      local send_again, has_left
      serve():route("GET", "/quiet", function()
        return { body = function(send)
          send "first"
          helper.wait_until("the client to close", 10, function() return send_again end)
          send "second"
          task.sleep "1s"
          has_left = not send "third"
        end }
      end)
      local connection <const> = assert(stream.connect(server.address))
      connection:write "GET /quiet HTTP/1.1\r\nHost: x\r\n\r\n"
      repeat until assert(connection:read()):find "first"
      connection:close()
      send_again = true
      helper.wait_until("the handler to end", 20, function() return has_left ~= nil end)
      assert.is_true(has_left)
    end)

    it("responds to all pipelined requests of a client that has closed only its sending side", function()
      serve():route("GET", "/slow", function()
        task.sleep "300ms"
        return { body = "slow" }
      end)
      local connection <close> = assert(stream.connect(server.address))
      connection:write(("GET /slow HTTP/1.1\r\nHost: x\r\n\r\n"):rep(2))
      assert(connection.handle:shutdown())
      assert.same({ 200, 200 }, statuses(read_all(connection)))
    end)
  end)

  describe("on shutdown", function()
    it("lets requests in flight finish, and frees its listen address", function()
      local state, has_begun = serve(), false
      state:route("GET", "/slow", function()
        has_begun = true
        task.sleep "200ms"
        return { body = "slow" }
      end)
      local idle <close> = assert(stream.connect(server.address))
      local slow = task.spawn(curl, url .. "/slow")
      helper.wait_until("the request", 20, function() return has_begun end)
      local address = server.address
      server:close()
      server = assert(http.serve { listen = address })
      assert.equal("slow", slow:join().body)
      assert.equal("", read_all(idle))
    end)

    it("responds with 503, not 404, to a request whose head is completed later", function()
      local connection <close> = assert(stream.connect(serve().address))
      -- The first response shows that the server has read the start of the second request.
      connection:write "POST /echo HTTP/1.1\r\nHost: x\r\n\r\nPOST /echo HTTP/1.1\r\n"
      assert.same({ 200 }, statuses(connection:read()))
      server:close()
      connection:write "Host: x\r\n\r\n"
      assert.same({ 503 }, statuses(read_all(connection)))
    end)

    it("leaves no libuv handle open", function()
      local before = loop.open_handles()
      serve()
      assert.equal("x", curl("--data", "x", url .. "/echo").body)
      server:close()
      assert.same({}, helper.new_handles(before))
    end)
  end)

  describe("when it starts to listen", function()
    it("does not respond with 404 while its caller is still adding routes", function()
      server = assert(http.serve { listen = "127.0.0.1:0" })
      local client <const> = helper.spawn { "curl", "-sS", "--max-time", "20", server.address .. "/late" }
      uv.sleep(500) -- This blocks the event loop.
      server:route("GET", "/late", function() return { body = "late" } end)
      client:wait_end()
      assert.equal("late", client.out)
    end)

    it("shares its address with another server in the process only if their options are equal", function()
      serve()
      local other <close> = assert(http.serve { listen = server.address })
      other:route("GET", "/other", function() return { body = "other" } end)
      assert.equal("other", curl(url .. "/other").body)
      assert.equal("x", curl("--data", "x", url .. "/echo").body)
      other:close()
      assert.equal(404, curl(url .. "/other").status)
      local _, message, code = http.serve { listen = server.address, connections = 5 }
      local reason = "this process already serves that address with different options"
    assert.same({ ("cannot listen on %s: %s"):format(server.address, reason), "EADDRINUSE" }, { message, code })
    end)

    it("returns an error for an address in use, a host name, or a missing certificate", function()
      local taken = assert(stream.listen("127.0.0.1:0", function() end))
      finally(function() taken:close() end)
      assert.equal("EADDRINUSE", select(3, http.serve { listen = taken.address }))
      assert.equal("EINVAL", select(3, http.serve { listen = "example.com:80" }))
      assert.equal("EINVAL", select(3, http.serve { listen = "127.0.0.1:0", key = "key.pem" }))
      local _, message, code = http.serve { listen = "127.0.0.1:0", key = "/none.pem", certificate = "/none.pem" }
      assert.same({ "/none.pem: No such file or directory", "ENOTFOUND" }, { message, code })
    end)
  end)

  describe("with TLS", function()
    local function certificate(name)
      local ran = helper.run_program {
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2",
        "-subj", "/CN=" .. name, "-addext", "subjectAltName=IP:127.0.0.1",
        "-keyout", ("%s/%s.key"):format(folder, name), "-out", ("%s/%s.pem"):format(folder, name),
      }
      assert.equal(0, ran.status, ran.err)
      return ("%s/%s.pem"):format(folder, name), ("%s/%s.key"):format(folder, name)
    end

    it("serves requests as it does without TLS", function()
      local pem, key = certificate "server"
      serve { certificate = pem, key = key }
      local body = helper.write(folder .. "/body", ("0123456789abcdef"):rep(1 << 16))
      local got = curl("--cacert", pem, "--data-binary", "@" .. body, url .. "/echo")
      assert.equal("", got.err)
      assert.equal(1 << 20, #got.body)
      assert.is_nil(curl("http://" .. server.address .. "/echo").status) -- plain HTTP is rejected
      local command = "printf 'GET / HTTP/1.0\\r\\n\\r\\n' | openssl s_client -quiet -ign_eof -CAfile %s -connect %s"
      local session = helper.run_program { "sh", "-c", command:format(pem, server.address) }
      assert.same({ 404 }, statuses(session.out))
    end)

    it("accepts only trusted client certificates, if it requires them", function()
      local pem, key = certificate "server"
      local client, client_key = certificate "client"
      serve { certificate = pem, key = key, clients = client }
      local known = curl("--cacert", pem, "--cert", client, "--key", client_key, "--data", "x", url .. "/echo")
      assert.equal("x", known.body)
      assert.is_nil(curl("--cacert", pem, "--data", "x", url .. "/echo").status)
      assert.is_nil(curl("--cacert", pem, "--cert", pem, "--key", key, "--data", "x", url .. "/echo").status)
    end)
  end)
end)
