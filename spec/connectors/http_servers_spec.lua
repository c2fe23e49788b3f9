-- Tests http-send and http-poll against real Node.js, nginx and Go servers.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local certificates <const> = require "spec.support.certificates"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local json <const> = require "mycorrizal.json"
local nginx <const> = require "spec.support.nginx"
local node_server <const> = require "spec.support.node_server"
local paging <const> = require "connectors.http-poll.paging"
local record <const> = require "mycorrizal.record"

-- The handler of the Node.js server. PUT /state updates `state`. The other paths serve `state.items`, two per page, or
-- accept records.
local API <const> = [[
  const query = (name, fallback) => Number(url.searchParams.get(name) ?? fallback);
  if (url.pathname === "/state") return json(Object.assign(state, JSON.parse(body)) && {});
  if (url.pathname === "/token") {
    if (new URLSearchParams(body).get("client_secret") !== "s e&cret") return json({ error: body }, 401);
    return json({ access_token: state.token = `token${Math.random()}`, expires_in: 3600 });
  }
  if (url.pathname === "/moved") return response.writeHead(308, { Location: "/in" }).end();
  if (url.pathname === "/users/gone") return json({}, 404);
  if (request.method === "POST") return json({ large: state.large && "x".repeat(2e6) });
  const from = url.pathname === "/number" ? 2 * query("p") - 2 : query("p", 0);
  const data = state.items.slice(from, from + 2), more = from + 2 < state.items.length;
  if (from > 0 && state.fails) return state.fails--, response.writeHead(state.status).end(state.body);
  if (url.pathname === "/oauth") {
    if (request.headers.authorization !== `Bearer ${state.token}`) return json({}, 401);
    state.token = "revoked";
  }
  const headers = more ? { Link: `<?p=${from + 2}>; rel="next"` } : {};
  if (url.pathname === "/etag") headers.ETag = `"${data.map((item) => item.id)}"`;
  if (headers.ETag && headers.ETag === request.headers["if-none-match"]) return response.writeHead(304).end();
  const meta = { cursor: more && from + 2, url: more ? `?p=${from + 2}` : null };
  json({ data, nulls: [null], meta }, 200, headers);]]

describe("HTTP connectors", function()
  local folder, server

  local function set(state) assert(http.request("PUT", server.url .. "/state", json.encode(state))) end

  local function items(count)
    local list <const> = {}
    for id = 1, count do list[id] = { id = id } end
    return list
  end

  setup(function() server = node_server.start(API) end)
  teardown(function() server:close() end)
  before_each(function()
    folder = helper.new_folder()
    set { items = items(5), fails = 0, large = false }
    server:requests()
  end)
  after_each(function() helper.remove(folder) end)

  local function run(steps, status, name)
    local file <const> = helper.write(("%s/%s.lua"):format(folder, name or "flow"), ("return { %s }"):format(steps))
    local ran <const> = helper.run { "workflow", "run", file, "--once" }
    assert.equal(status or 0, ran.status, ran.err)
    return ran
  end

  local function ids_in(lines) return (lines:gsub('[^\n]-"id":(%d+)[^\n]*\n', "%1")) end

  local function poll(path, options, status)
    local ran <const> = run(('{ "http-poll", url = %q, records = "data", %s }, { "stdout" }')
      :format(server.url .. path, options or ""), status, path:sub(2))
    return ids_in(ran.out), ran.err
  end

  local function send(lines, steps, status)
    helper.write(folder .. "/in.jsonl", lines)
    return run('{ "file", path = "in.jsonl" }, ' .. steps:gsub("URL", server.url), status)
  end

  -- Calls the source directly, so that a test can choose the stored position.
  local function poll_from(position, path, by)
    local source <const> = require "connectors.http-poll"
    local handle <const> = assert(source.open(
      { url = server.url .. path, records = "data", by = by, headers = {}, every = 1 },
      { positions = { answers = position }, engine = record.engine(), once = true }))
    local found = ""
    for batch, _, to in source.read, handle do found, position = found .. ids_in(batch:json()), to end
    source.close(handle)
    return found, position
  end

  it("paginate by Link header, next URL, cursor, page number and offset", function()
    for path, options in pairs {
      ["/link"] = "", ["/url"] = 'next = "meta.url"', ["/cursor"] = 'next = "meta.cursor", page = "p"',
      ["/number"] = 'paging = "number", page = "p"', ["/offset"] = 'paging = "offset", page = "p"',
    } do
      assert.equal("12345", (poll(path, options)), path)
    end
    assert.equal("b,c", paging.next_link '<a>; title="x\\", <z>; rel=next"; rel=nextish, <b,c>;REL="last Next"')
  end)

  it("fail if the server ignores the page parameter and repeats a page", function()
    local found <const>, err <const> = poll("/offset", 'paging = "offset", page = "wrong"', 1)
    assert.equal("12", found)
    assert.matches("repeats an earlier page", err)
  end)

  it("do not mistake an error response with status 200 for the last page", function()
    for i, body in ipairs { '{"error":"busy"}', "<html>busy</html>", '{"data":[{"id":3},' } do
      set { fails = 1, status = 200, body = body }
      local is_retried <const> = i > 1 -- An HTML page or incomplete JSON is usually a temporary fault.
      local found <const> = poll("/url" .. i, 'next = "meta.url"', is_retried and 0 or 1)
      assert.equal(is_retried and "12345" or "12", found)
    end
  end)

  it("restart a poll whose stored cursor has expired, but only once", function()
    set { fails = 4, status = 410, body = "expired" }
    assert.equal("12", (poll("/link", "", 1)))
    assert.equal("12", (poll("/link", "", 1)))
    local found <const>, err <const> = poll "/link"
    assert.equal("12345", found)
    assert.matches("the cursor may have expired", err)
  end)

  it("deliver only the pages whose ETag changed, and find a new page after a last page that was full", function()
    set { items = items(4) }
    assert.same({ "1234", "" }, { poll "/etag", (poll "/etag") })
    set { items = items(5) }
    assert.equal("5", (poll "/etag"))
  end)

  it("deliver a new record once even if its timestamp equals the newest one seen, "
    .. "and compare times across time zones", function()
    local list <const> = { { id = 1, at = "2026-10-25T02:50:00+02:00" } }
    for id, at in ipairs {
      list[1].at, "2026-10-25T00:50:00Z", "2026-10-25T00:50:00.0000001Z", "2026-10-25 02:10+01",
    } do
      list[id] = { id = id, at = at }
      set { items = list }
      assert.equal(tostring(id), (poll("/link", 'by = "at"')))
    end
  end)

  it("deliver no duplicates when they resume from a position that an earlier release stored", function()
    local found, position = poll_from({ offset = 3, etag = '"1,2"' }, "/etag")
    assert.equal("", found)
    set { items = items(7) }
    assert.equal("567", (poll_from(position, "/etag")))
    set { items = { { id = 1, at = 8 }, { id = 2, at = 9 }, { id = 3, at = 9 } } }
    found, position = poll_from({ offset = 3, etag = '"1,2"', value = "9" }, "/etag", "at")
    assert.equal("", found)
    set { items = { { id = 1, at = 8 }, { id = 2, at = 9 }, { id = 3, at = 9 }, { id = 4, at = 9 } } }
    assert.equal("4", (poll_from(position, "/etag", "at")))
  end)

  it("authenticate with Basic and OAuth 2, and renew a revoked token", function()
    poll("/link", 'user = "bob", password = "pw"')
    assert.equal("Basic Ym9iOnB3", server:requests()[3].headers.authorization)
    local oauth <const> = ('token_url = "%s/token", client_id = "shop", client_secret = '):format(server.url)
    assert.equal("12345", (poll("/oauth", oauth .. '"s e&cret"')))
    local _, err <const> = poll("/oauth", oauth .. '"HID DEN"', 1)
    assert.matches("cannot get an OAuth 2 token: .* 401", err)
    assert.is_nil(err:find "HID")
  end)

  it("give each record from a split step its own idempotency key, and accept a large response", function()
    set { large = true }
    server:requests()
    send('{"items":[1,1,1]}\n', '{ "split", field = "items" }, { "http-send", url = "URL/in" }')
    local keys <const> = {}
    for i, request in ipairs(server:requests()) do
      assert.is_nil(keys[request.headers["idempotency-key"]])
      keys[request.headers["idempotency-key"]], keys[i] = true, true
    end
    assert.equal(3, #keys)
  end)

  it("give identical records in different batches different idempotency keys", function()
    local destination <const>, engine <const> = require "connectors.http-send", record.engine()
    local handle <const> = assert(destination.open({ url = server.url, method = "POST", as = "record", headers = {} },
      { engine = engine, name = "flow", step = "send" }))
    for _, offset in ipairs { 1, 2, 2 } do
      local batch <const> = engine:batch()
      assert(batch:fill '{"a":1}\n' and engine:parser("jsonl", {}):parse(batch, true))
      assert(destination.write(handle, batch, { part = "p", from = { offset = offset }, to = { offset = offset + 1 } }))
    end
    destination.close(handle)
    local keys <const> = {}
    for i, request in ipairs(server:requests()) do keys[i] = request.headers["idempotency-key"] end
    assert.same({ false, true }, { keys[1] == keys[2], keys[2] == keys[3] })
  end)

  it("escape record fields in URL and header templates, and fail only the records with invalid values", function()
    local ran <const> = send('{"u":"a/b?c","h":"x"}\n{"u":"a","h":"x\\r\\nA: b"}\n{"h":"x"}\n{"u":"gone","h":"x"}\n'
      .. '{"u":"a/b?c","h":"x"}\n',
      '{ "http-send", url = "URL/users/{u}", headers = { H = "{h}" }, template = true, as = "list" }', 1)
    local requests <const> = server:requests()
    assert.same({ 2, "/users/a%2Fb%3Fc", "x", 2 },
      { #requests, requests[1].target, requests[1].headers.h, #json.decode(requests[1].body) })
    assert.equal(3, select(2, ran.err:gsub("a record failed", "")), ran.err)
  end)

  it("send braces literally unless `template` is set, and follow a 308 redirect", function()
    send('{"a":1}\n', '{ "http-send", url = "URL/moved?q={a}", headers = { H = "{a}" } }')
    local requests <const> = server:requests()
    assert.same({ "/moved?q={a}", "{a}", '{"a":1}' }, { requests[1].target, requests[2].headers.h, requests[2].body })
  end)

  it("exchange records with a Go server behind nginx, with gzip and a client certificate", function()
    local built <const> = helper.spawn {
      "go", "build", "-o", folder .. "/go", "spec/support/http_servers/server.go",
    }
    assert.equal(0, helper.wait_until("the Go compiler", 300, function() return built.status end), built.err)
    local go <const> = helper.spawn { folder .. "/go" }
    local _ <close> = setmetatable({}, { __close = function()
      go:kill "sigkill"
      go:wait_end()
    end })
    local url <const> = helper.wait_until("Go to listen", 30, function() return go.out:match "^(%S+)\n" end)
    send('{"id":1}\n{"id":2}\n{"id":3}\n', ('{ "http-send", url = "%s/items" }'):format(url))
    assert.equal("123", ids_in(run(('{ "http-poll", url = "%s/items" }, { "stdout" }'):format(url), 0, "direct").out))
    certificates.make(folder, "shop")
    local front <const> = nginx.start { tls = ([[LISTEN ssl; ssl_client_certificate %s/ca.pem; ssl_verify_client on;
      gzip on; gzip_types *; gzip_min_length 1; location / { proxy_pass %s; }]]):format(folder, url) }
    finally(function() front:close() end)
    local options <const> = ('url = "https://localhost:%d/items", ca = %q'):format(front.ports.tls, front.ca)
    local identity <const> = ', certificate = "shop/node.pem", key = "shop/node.key"'
    run(('{ "http-poll", %s }, { "stdout" }'):format(options), 1, "anonymous")
    run(('{ "generate", count = 1, fields = { id = "number" } }, { "http-send", %s }'):format(options .. identity),
      0, "to")
    assert.equal("1231", ids_in(run(('{ "http-poll", %s }, { "stdout" }'):format(options .. identity), 0, "from").out))
  end)
end)
