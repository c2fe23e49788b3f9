-- Tests the http (webhook) source as a client sees it: its responses, its authentication, and the records that it
-- produces.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local base64 <const> = require "mycorrizal.util.base64"
local connector <const> = require "connectors.http"
local contract <const> = require "spec.support.contract"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local native <const> = require "mycorrizal.modules.native"
local option_validation <const> = require "mycorrizal.workflow.definition.option_validation"
local post <const> = require("spec.support.webhook_sender").post
local signatures <const> = require "connectors.http.signature"
local text <const> = require "mycorrizal.text"

local WRONG_SIGNATURE <const> = "the request's webhook signature is wrong: check that the sender uses the same secret"

describe("the http source", function()
  -- `kept` has the stored records, `said` the log lines, and `refusal` an error to return instead of storing.
  local kept, said, refusal, server

  -- Starts the connector without a workflow, and collects the records that it stores.
  local function listen(given)
    given.listen = "127.0.0.1:0"
    local options =
      option_validation.resolve_options(connector.options, given, function(_, message) error(message, 0) end)
    kept, said, refusal = {}, {}, nil
    local found, message, code = connector.listen(options, {
      base = ".", log = function(level, sentence) said[#said + 1] = level .. ": " .. sentence end,
      keep = function(lines)
        if refusal then return nil, table.unpack(refusal) end
        kept[#kept + 1] = lines
        return true
      end,
    })
    server = found
    return found, message, code
  end
  after_each(function()
    if server then connector.close(server) end
    server = nil
  end)

  local function send(body, headers, path) return post(server.address, path or "/", body, headers) end

  it("logs each rejection reason once and then a count, but never the content of a request", function()
    assert(listen { token = "hush-right" })
    for _ = 1, 5 do assert.equal(401, (send("{}", { Authorization = "Bearer hush-wrong" }, "/?key=hush"))) end
    assert.equal(415, (send("hush", { Authorization = "Bearer hush-right", ["Content-Type"] = "image/hush" })))
    assert.equal(200, (send("{}", { Authorization = "Bearer hush-right" })))
    assert.equal(404, (send("{}", {}, "/hush")))
    connector.close(server)
    server = nil
    assert.equal(5, #said)
    assert.matches("^warn: rejected a request from 127.0.0.1.* with status 401: .*token is missing or wrong", said[2])
    assert.matches("status 415: the content type", said[3])
    assert.matches("rejected 1 request with status 404: the path", said[4])
    assert.matches("rejected 4 more requests with status 401", said[5])
    assert.not_matches("hush", table.concat(said))
  end)

  describe("accepts", function()
    local function brings(kind, body, wanted, more)
      local headers = { ["Content-Type"] = kind }
      for name, value in pairs(more or {}) do headers[name] = value end
      kept = {}
      local status, answer = send(body, headers)
      assert.same({ 200, ('{"records":%d}\n'):format(select(2, wanted:gsub("\n", ""))) }, { status, answer })
      assert.equal(wanted, table.concat(kept))
    end

    it("JSON, CSV, form and plain-text bodies", function()
      assert(listen {})
      brings("application/json", '{"a":7300000000000000123,"b":1.10}', '{"a":7300000000000000123,"b":1.10}\n')
      brings("application/json; charset=utf-8", '[{"a":1},{"a":2}]', '{"a":1}\n{"a":2}\n')
      brings("application/cloudevents+json", '{"a":1}', '{"a":1}\n')
      brings("application/x-ndjson", '{"a":1}\n{"a":2}\n', '{"a":1}\n{"a":2}\n')
      brings("text/csv", "a;b\n1;x\n2;y\n", '{"a":"1","b":"x"}\n{"a":"2","b":"y"}\n')
      brings("text/csv; charset=iso-8859-1", "a,b\nz\xfcrich,x\n", '{"a":"zürich","b":"x"}\n')
      brings("application/x-www-form-urlencoded", "a=b+c&d=%7B", '{"a":"b c","d":"{"}\n')
      brings("application/x-www-form-urlencoded", "payload=%7B%22a%22%3A1%7D", '{"a":1}\n')
      -- This is the default content type of curl --data.
      brings("application/x-www-form-urlencoded", '{"a":1}', '{"a":1}\n')
      brings("text/plain", "level=info msg=hello\n", '{"level":"info","msg":"hello"}\n')
      brings("application/json", "[]", "")
    end)

    it("text in the declared charset", function()
      assert(listen {})
      local wanted <const> = '{"city":"Plzeň"}\n'
      brings("text/csv; charset=windows-1250", "id,city\n1,Plze\xf2\n", '{"id":"1","city":"Plzeň"}\n')
      brings('text/plain; charset="CP1250"', "Plze\xf2\n", '{"line":"Plzeň"}\n')
      brings("application/json; charset=windows-1250", '{"city":"Plze\xf2"}', wanted)
      brings("application/json; charset=utf-16", "\xff\xfe{\0}\0", "{}\n")
      brings("application/json; charset=iso-8859-1", '{"city":"Plzeň"}', wanted)
      brings("application/x-www-form-urlencoded; charset=windows-1250", "city=Plze%F2", wanted)
      brings("application/x-www-form-urlencoded; charset=windows-1250", "%F2=%22%F2%5C%0A", '{"ň":"\\"ň\\\\\\n"}\n')
      brings("multipart/form-data; boundary=b", '--b\r\nContent-Disposition: form-data; name="city"\r\n'
        .. "Content-Type: text/plain; charset=windows-1250\r\n\r\nPlze\xf2\r\n--b--\r\n", wanted)
      brings("application/json; charset=shift_jis", '{"a":1}', '{"a":1}\n')
      local status <const>, answer <const> = send("\x93\x8c", { ["Content-Type"] = "text/plain; charset=shift_jis" })
      assert.equal(415, status)
      assert.matches("the charset shift_jis is not supported", answer)
    end)

    it("a repeated form field or query parameter, and stores all of its values", function()
      assert(listen { methods = { "GET", "POST" } })
      brings("application/x-www-form-urlencoded", "item=tea&n=7&item=milk&item=",
        '{"item":["tea","milk",""],"n":"7"}\n')
      brings("application/x-www-form-urlencoded", "a=%7B%7D&a=%7B%7D", '{"a":["{}","{}"]}\n')
      helper.run_program { "curl", "-s", ("http://%s/?a=1&a=2"):format(server.address) }
      assert.equal('{"a":["1","2"]}\n', kept[2])
    end)

    it("plain text that begins with a bracket, but rejects invalid JSON", function()
      assert(listen {})
      brings("text/plain", "[INFO] up\n[2026-12-24] down\n", '{"line":"[INFO] up"}\n{"line":"[2026-12-24] down"}\n')
      brings("text/plain", "[1] started", '{"line":"[1] started"}\n')
      brings("text/plain", '[ {"a":1}]', '{"a":1}\n')
      brings("application/x-www-form-urlencoded", "text=%5Burgent%5D+call", '{"text":"[urgent] call"}\n')
      assert.equal(400, (send('[{"a":1},{"a"', { ["Content-Type"] = "text/plain" })))
      assert.equal(400, (send("[INFO] up", { ["Content-Type"] = "application/json" })))
    end)

    it("multipart forms from curl, and rejects one that is cut off at any byte", function()
      assert(listen {})
      local folder = helper.new_folder()
      finally(function() helper.remove(folder) end)
      helper.run_program { "curl", "-s", "-F", "item=tea", "-F", "item=a\r\n--b", "-F", 'say "hi"=grün',
        "-F", "photo=@" .. helper.write(folder .. "/a.png", "\xff\0\r\n"),
        "-F", "note=@" .. helper.write(folder .. "/b.txt", "text\n"), ("http://%s/"):format(server.address) }
      assert.same({
        item = { "tea", "a\r\n--b" }, ['say "hi"'] = "grün",
        photo = { filename = "a.png", type = "image/png", base64 = "/wANCg==" },
        note = { filename = "b.txt", type = "text/plain", text = "text\n" },
      }, json.decode(kept[1]))
      local kind <const> = 'multipart/form-data; Boundary="X;y"'
      local body <const> = "preamble\r\n--X;y\r\ncontent-disposition: form-data; name=a\r\n\r\n\r\n--X;y--"
      brings(kind, body, '{"a":""}\n')
      for cut = 1, #body - 1 do assert.equal(400, (send(body:sub(1, cut), { ["Content-Type"] = kind }))) end
    end)

    it("deflate with and without a zlib header, and rejects a body that is cut off at any byte", function()
      assert(listen {})
      local deflate <const> = { ["Content-Encoding"] = "deflate" }
      for _, settings in ipairs { "6, 8, 15", "6, 8, -15", "0, 8, -15" } do
        local body <const> = helper.run_program({ "python3", "-c", ([[import sys, zlib
z = zlib.compressobj(%s)
sys.stdout.buffer.write(z.compress(b'{"a":') + z.flush(zlib.Z_FULL_FLUSH) + z.compress(b'1}') + z.flush())]])
          :format(settings) }).out
        brings("application/json", body, '{"a":1}\n', deflate)
        for cut = 1, #body - 1 do assert.equal(400, (send(body:sub(1, cut), deflate))) end
      end
    end)

    it("webhook verification challenges without storing them, "
      .. "but stores a real event that has a `challenge` field", function()
      assert(listen { challenge = "challenge", token = { "it" } })
      local function answer(body, token, path)
        local status, echo = send(body, { Authorization = token }, path)
        return { status, echo, #kept }
      end
      assert.same({ 200, "a", 0 }, answer('{"challenge":"a"}', "it"))
      assert.same({ 200, "b", 0 }, answer('{"token":"t","challenge":"b","type":"url_verification"}', "it"))
      assert.same({ 200, "c", 0 }, answer("", "it", "/?challenge=c"))
      assert.same({ 200, "d", 0 }, answer('{"challenge":"d","webhookId":1}', "wrong"))
      assert.same({ 200, "e", 1 }, answer('{"challenge":"e","winner":"Ada"}', "it"))
      assert.equal('{"challenge":"e","winner":"Ada"}\n', kept[1])
    end)

    it("gzip bodies, up to the size limit after decompression", function()
      assert(listen { body = 1000 })
      local folder = helper.new_folder()
      finally(function() helper.remove(folder) end)
      local function gzip(body)
        local path = helper.write(folder .. "/body", body)
        return helper.run_program({ "gzip", "-c", path }).out
      end
      local packed = { ["Content-Encoding"] = "gzip" }
      brings("application/json", gzip '{"a":1}', '{"a":1}\n', packed)
      assert.equal(413, (send(gzip(('{"a":"%s"}'):format(("x"):rep(100000))), packed)))
      assert.equal(400, (send(gzip('{"a":1}'):sub(1, -5), packed)))
      assert.equal(400, (send("no gzip", packed)))
      assert.equal(415, (send("{}", { ["Content-Encoding"] = "br" })))
    end)

    it("a body in the configured format, whatever content type the sender declares", function()
      assert(listen { format = "csv", header = false, columns = { "a", "b" } })
      brings("application/octet-stream", "1,2\n", '{"a":"1","b":"2"}\n')
    end)

    it("a request, and adds chosen headers and each record's index as fields that the body cannot override", function()
      assert(listen { headers = { delivery = "X-Delivery", event = "X-Event" }, number = "item" })
      send('[{"a":{}},{},{"delivery":"own"}]', { ["X-Delivery"] = '7"7' })
      local rows = {}
      for line in table.concat(kept):gmatch("[^\n]+") do rows[#rows + 1] = json.decode(line) end
      assert.same({ '7"7', 1 }, { rows[1].delivery, rows[1].item })
      assert.same({ '7"7', 2 }, { rows[2].delivery, rows[2].item })
      assert.same({ '7"7', 3 }, { rows[3].delivery, rows[3].item })
    end)

    it("query parameters as a record, if the GET method is enabled", function()
      assert(listen { methods = { "GET", "POST" }, challenge = "hub.challenge" })
      local function get(query)
        return helper.run_program({ "curl", "-s", ("http://%s/?%s"):format(server.address, query) }).out
      end
      assert.equal('{"records":1}\n', get "from=%2B49&text=hello+you")
      assert.same({ '{"from":"+49","text":"hello you"}\n' }, kept)
      assert.equal("1158201444", get "hub.mode=subscribe&hub.challenge=1158201444")
      assert.equal(1, #kept)
    end)
  end)

  describe("rejects", function()
    it("the whole request if a part cannot be parsed, and reports the line of the error", function()
      assert(listen {})
      local status, answer, head = send('[{"a":1},\n{"a":}]', { ["Content-Type"] = "application/json" })
      local problem = json.decode(answer)
      assert.same({ 400, "line 2, column 6: expected a value, found '}'" }, { status, problem.detail })
      problem = json.decode(select(2, send("a,b\n1,2\n3\n4\n", { ["Content-Type"] = "text/csv" })))
      assert.same({ "line 3: this row has 1 field, but the header has 2",
        "line 4: this row has 1 field, but the header has 2" },
        problem.reasons)
      assert.matches("\r\nContent%-Type: application/problem%+json\r\n", head)
      status, answer = send("<a/>", { ["Content-Type"] = "application/xml" })
      assert.same({ 415, "the content type application/xml is not supported: send JSON, CSV, form data or "
        .. "lines of text" },
        { status, json.decode(answer).detail })
      assert.same({}, kept)
    end)

    it("a request with 503 and Retry-After if the buffer is full, and with 413 if it is too large", function()
      assert(listen {})
      refusal = { "the buffer is full", "EFULL" }
      local status, _, head = send '{"a":1}'
      assert.equal(503, status)
      assert.matches("\r\nRetry%-After: 10\r\n", head)
      refusal = { "larger than a message", "ETOOBIG" }
      assert.equal(413, (send '{"a":1}'))
    end)

    it("a request without a valid token", function()
      assert(listen { token = { "old", "new" } })
      local function with(value) return (send('{"a":1}', { Authorization = value })) end
      assert.equal(401, (send '{"a":1}'))
      assert.same({ 401, 401, 401 }, { with "Bearer", with "Bearer nex", with "Basic !" })
      assert.same({ 200, 200, 200 },
        { with "Bearer old", with "bearer new", with("Basic " .. base64.encode "any:new") })
      assert.equal(3, #kept)
    end)

    it("a sender without a token in the configured custom header", function()
      assert(listen { token = { "it" }, token_header = "X-Gitlab-Token" })
      assert.equal(200, (send('{"a":1}', { ["X-Gitlab-Token"] = "it" })))
      assert.equal(401, (send('{"a":1}', { Authorization = "it" })))
    end)

    it("an invalid signature, without revealing the secret", function()
      assert(listen { signature = "github", secret = { "It's a Secret to Everybody" } })
      local function with(value, body)
        return send(body or "Hello, World!", { ["X-Hub-Signature-256"] = value, ["Content-Type"] = "text/plain" })
      end
      -- The secret, body and signature are the example in GitHub's documentation.
      local right = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
      assert.equal(200, (with(right)))
      for _, wrong in ipairs { right:sub(8), right:gsub("7$", "8"), "sha256=" } do assert.equal(401, (with(wrong))) end
      local status, answer = with(right, "Hello, World")
      assert.same({ 401, WRONG_SIGNATURE }, { status, json.decode(answer).detail })
      assert.same({ 401, "the request's webhook signature is missing" },
        { (send "x"), json.decode(select(2, send "x")).detail })
      assert.not_matches("Secret", table.concat(said))
    end)
  end)

  describe("verifies the webhook signatures of", function()
    local library <const> = assert(native.load "http")
    local BODY <const>, NOW <const> = '{"a":1}', 1766566800

    local function check(said_of_it, secret, headers, now, body)
      local signature = assert(signatures.new(library, said_of_it, { "another", secret }))
      local lower = {}
      for name, value in pairs(headers) do lower[name:lower()] = value end
      return signatures.find_error(signature, { headers = lower, body = body or BODY }, now or NOW)
    end

    -- Computes the HMAC with openssl, independently of the code under test.
    local function sign(secret, signed)
      local folder = helper.new_folder()
      local path = helper.write(folder .. "/signed", signed)
      local out = helper.run_program({ "openssl", "dgst", "-sha256", "-hmac", secret, path }).out
      helper.remove(folder)
      return out:match("(%x+)%s*$")
    end

    it("Stripe, also with several in one request, and rejects a timestamp that is off by over five minutes", function()
      local right = sign("whsec", NOW .. "." .. BODY)
      local headers = { ["Stripe-Signature"] = ("t=%d,v1=%s,v1=%s,v0=x"):format(NOW, ("0"):rep(64), right) }
      assert.is_nil(check("stripe", "whsec", headers, NOW + 299))
      assert.equal("the request's webhook signature is too old, or the sender's clock differs from this server's",
        check("stripe", "whsec", headers, NOW + 301))
      assert.equal("the request's webhook signature is too old, or the sender's clock differs from this server's",
        check("stripe", "whsec", headers, NOW - 301))
      headers["Stripe-Signature"] = headers["Stripe-Signature"]:gsub(NOW, NOW + 1)
      assert.equal(WRONG_SIGNATURE, check("stripe", "whsec", headers))
    end)

    it("Shopify and Slack", function()
      local shopify = base64.encode(text.from_hex(sign("key", BODY)))
      assert.is_nil(check("shopify", "key", { ["X-Shopify-Hmac-Sha256"] = shopify }))
      assert.is_nil(check("slack", "key", {
        ["X-Slack-Signature"] = "v0=" .. sign("key", ("v0:%d:%s"):format(NOW, BODY)),
        ["X-Slack-Request-Timestamp"] = tostring(NOW),
      }))
    end)

    it("senders that follow the Standard Webhooks specification", function()
      -- These values are the example in the Standard Webhooks specification.
      local signature = assert(signatures.new(library, "standard", { "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw" }))
      assert.is_nil(signatures.find_error(signature, { body = '{"test": 2432232314}', headers = {
        ["webhook-id"] = "msg_p5jXN8AQM9LWM0D4loKWxJek", ["webhook-timestamp"] = "1614265330",
        ["webhook-signature"] = "v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
      } }, 1614265330))
    end)

    it("a user-defined scheme, and rejects an invalid scheme definition", function()
      local said_of_it = { header = "X-Sign", signed = "https://here.example/hook{body}" }
      assert.is_nil(check(said_of_it, "key", { ["X-Sign"] = sign("key", "https://here.example/hook" .. BODY):upper() }))
      for wrong, wanted in pairs {
        gitlab = "signature: unknown scheme 'gitlab'; use one of github, shopify, slack, standard, stripe, "
          .. "or describe a custom scheme with { header = … }",
        [{ prefix = "x" }] = "signature.header is missing: set it to the request header that contains the signature",
        [{ header = "x", algorithm = "md17" }] = "signature: unknown algorithm 'md17'",
        [{ header = "x", encoding = "utf-8" }] = "signature.encoding must be hex or base64",
        [{ header = "x", tolerance = "soon" }] = 'signature.tolerance must be a duration, such as "5m"',
        [{ header = "x", key = "hex" }] =
          "the option secret must be encoded as hex, because signature.key is set to that encoding",
      } do
        assert.same({ nil, wanted }, { signatures.new(library, wrong, { "secret" }) })
      end
    end)
  end)

  it("reports invalid options", function()
    for wanted, options in pairs {
      ["the options signature and secret must be set together"] = { signature = "github" },
      ["methods: 'DELETE' is not supported; use POST, PUT or GET"] = { methods = { "DELETE" } },
      ["path: must start with /"] = { path = "hook" },
      ['headers: expected a table of the form { FIELD = "Header" }'] = { headers = { "X-Delivery" } },
    } do
      assert.same({ nil, wanted, "EINVAL" }, { listen(options) })
    end
  end)

  it("passes the connector conformance suite", function()
    local function new_place()
      return { options = { listen = "127.0.0.1:0" }, has = { '"large":7300000000000000123' } }
    end
    assert.same({}, contract.wrong(connector, new_place, function(heard, first, last)
      contract.say(first, last, '{"id":%d,"large":7300000000000000123}\n', function(body)
        assert.equal(200, (post(heard.listener.address, "/", body)))
      end)
    end))
  end)
end)
