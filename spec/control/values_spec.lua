-- Checks that the HTTP API alters no number or byte string, that an edit loses neither a TTL nor another client's
-- change, and that a response does not grow with the size of a value.

local control = require "spec.support.control"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("the HTTP API for editing values", function()
  local node, api, stop
  local BINARY <const> = "\xC1\0\xFF\r\n"

  local function ok(method, path, body)
    local status, reply, _, text = api:ask(method, path, body)
    assert.equal(200, status, text)
    return json.restore(reply)
  end
  local function percent(bytes) return (bytes:gsub(".", function(char) return ("%%%02X"):format(char:byte()) end)) end
  local function show(key, query) return ok("GET", "/septa/db/value?key=" .. percent(key) .. (query or "")) end
  local function set(body) return ok("PUT", "/septa/db/value", body) end
  local function code_of(method, body) return select(2, api:ask(method, "/septa/db/value", body)).code end
  local function pulse(words, input)
    local ran = helper.pulse(node, words, input)
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  setup(function()
    node, api, stop = control.start(nil, "rate = 0")
    api:sign_in()
    ok("POST", "/septa", { name = "db", types = "yes", shards = 1 })
  end)
  teardown(function() stop() end)

  it("preserves the digits of every number in a request", function()
    for _, digits in ipairs {
      "1234567890123456789", "123456789012345678901234567890", "0.12345678901234567890123", "1.0", "-0", "1e400",
    } do
      ok("PUT", "/septa/db/keys/n", ('{"ttl": null, "value": %s}'):format(digits))
      assert.equal(digits, ok("GET", "/septa/db/keys/n"))
    end
    for _, body in ipairs { '{"value":1e400,}', '{"value":1e400 "ttl":1}', '{"value":{"a":1}}', '{"value":[1]}' } do
      assert.equal(400, (api:ask("PUT", "/septa/db/keys/n", body)), body)
    end
  end)

  it("preserves the digits, nulls and field order of the sample records of a workflow's dry run", function()
    local record <const> = '{"b":123456789012345678901234567890,"a":[null,1.0]}'
    local path <const> = json.encode 'w.lua\nreturn { { "generate" }, { "stream", stream = "out" } }'
    local tried = ok("POST", "/definitions/try", ('{"path": %s, "given": [%s]}'):format(path, record))
    assert.equal(record, tried.records[1].steps[1].json)
  end)

  it("stores arbitrary bytes unchanged as a key, a hash field or a value", function()
    for _, key in ipairs { "..", "a/b", "%2F", " a+b ", "__proto__", BINARY } do
      set { key = key, value = BINARY }
      assert.same({ BINARY, #BINARY }, { show(key).value, show(key).size })
      ok("DELETE", "/septa/db/value", { key = key })
      set { key = key, type = "hash", element = key, value = BINARY }
      local field = show(key, "&element=" .. percent(key)).elements[1]
      assert.same({ key, BINARY }, { field.name, field.value })
    end
    ok("PUT", "/septa/db/keys/raw", { value = BINARY })
    assert.equal(#BINARY, show "raw".size)
  end)

  it("lists keys with their types, and stores values that `pulse scan` and `pulse load` copy unchanged", function()
    set { key = "t:hash", type = "hash", element = BINARY, value = "1" }
    set { key = "t:list", type = "list", value = "1" }
    set { key = "t:set", type = "set", value = "1" }
    set { key = "t:sorted", type = "sorted", element = "a", value = "-inf" }
    set { key = "t:stream", type = "stream", value = { "a", "1" } }
    set { key = "t:string", value = "" }
    for _, path in ipairs { "/values/db?", "/values/db?keys=true&", "/septa/db/keys?", "/septa/db/keys?types=true&" } do
      local page = ok("GET", path .. "prefix=t:")
      assert.equal(6, #(page.items or page))
      for _, item in ipairs(page.items or page) do assert.equal(item.key:sub(3), item.type) end
    end
    assert.is_nil(ok("GET", "/values/db?prefix=t:hash").items[1].value)
    assert.equal("t:set\tset\n", pulse { "scan", "db", "t:se", "--types" })
    ok("POST", "/septa", { name = "copy", types = "yes", shards = 1 })
    pulse { "load", "copy", helper.write(node.folder .. "/dump", pulse { "scan", "db", "t:", "--json" }) }
    assert.equal(BINARY, ok("GET", "/septa/copy/value?key=t:hash").elements[1].name)
    assert.equal("-inf", ok("GET", "/septa/copy/value?key=t:sorted").elements[1].value)
  end)

  it("preserves the TTLs of keys and hash fields when they are edited", function()
    for _, kind in ipairs { "string", "hash", "list", "set", "sorted", "stream" } do
      local key, element = "ttl:" .. kind, (kind == "hash" or kind == "sorted") and "a" or nil
      set { key = key, type = kind, element = element, value = kind == "stream" and { "a", "1" } or "1", ttl = "1h" }
      set { key = key, type = kind, element = element, value = kind == "stream" and { "a", "2" } or "2" }
      assert.near(3600000, show(key).expires_ms, 600000, kind)
      ok("POST", "/septa/db/expire", { key = key, ttl = "never" })
      assert.is_nil(show(key).expires_ms)
    end
    set { key = "ttl:hash", type = "hash", element = "a", value = "3", ["element-ttl"] = "1h" }
    set { key = "ttl:hash", type = "hash", element = "a", value = "4" }
    assert.near(3600000, show "ttl:hash".elements[1].expires_ms, 600000)
  end)

  it("rejects a conditional change if another client has changed or created the element", function()
    set { key = "c", type = "hash", element = "a", value = "1" }
    local tag = show "c".elements[1].tag
    set { key = "c", type = "hash", element = "b", value = "1" }
    set { key = "c", type = "hash", element = "a", value = "2", ["if-tag"] = tag }
    assert.equal("ECONFLICT",
      code_of("PUT", { key = "c", type = "hash", element = "a", value = "3", ["if-tag"] = tag }))
    assert.equal("ECONFLICT", code_of("DELETE", { key = "c", element = "a", ["if-tag"] = tag }))
    assert.equal("EEXISTS",
      code_of("PUT", { key = "c", type = "hash", element = "a", value = "", ["if-absent"] = true }))
    for _, key in ipairs { "c", "n" } do
      set { key = "n", value = "1" }
      for _, kind in ipairs { "string", "list" } do
        assert.equal("ECONFLICT", code_of("PUT", { key = key, type = kind, value = "1", ["if-version"] = 0 }))
      end
    end
    set { key = "s", type = "stream", element = "7-1", value = { "a", "1" } }
    assert.equal("EEXISTS", code_of("PUT", { key = "s", type = "stream", element = "7-1", value = { "a", "2" },
      ["if-absent"] = true }))
    ok("DELETE", "/septa/db/value", { key = "s", element = "7-1", ["if-tag"] = show "s".elements[1].tag })
    assert.equal(0, show "s".count)
    set { key = "l", type = "list", value = "old" }
    tag = show "l".elements[1].tag
    set { key = "l", type = "list", value = "new", first = true }
    assert.equal("ECONFLICT", code_of("DELETE", { key = "l", index = 0, ["if-tag"] = tag }))
    assert.equal("EEXISTS", select(2, api:ask("POST", "/septa", { name = "db", ["if-absent"] = true })).code)
  end)

  it("rejects a conditional change whose version tag is from a deleted septum with the same name", function()
    local PATH <const> = "/septa/again/value"
    local function create()
      ok("POST", "/septa", { name = "again", types = "yes", shards = 1 })
      ok("PUT", PATH, { key = "s", value = "1" })
      ok("PUT", PATH, { key = "h", type = "hash", element = "a", value = "1" })
      return ok("GET", PATH .. "?key=s").tag, ok("GET", PATH .. "?key=h").elements[1].tag
    end
    local key_tag, field_tag = create()
    ok("DELETE", "/septa/again", { yes = true })
    local new_tag = create()
    assert.equal(409, (api:ask("PUT", PATH,
      { key = "h", type = "hash", element = "a", value = "2", ["if-tag"] = field_tag })))
    assert.equal(409, (api:ask("PUT", PATH, { key = "s", value = "2", ["if-tag"] = key_tag })))
    assert.equal(409, (api:ask("DELETE", PATH, { key = "s", ["if-tag"] = key_tag })))
    ok("PUT", PATH, { key = "s", value = "2", ["if-tag"] = new_tag })
    assert.equal(409, (api:ask("DELETE", PATH, { key = "s", ["if-tag"] = new_tag })))
    ok("DELETE", "/septa/again", { yes = true })
  end)

  it("rejects a key whose Redis Cluster hash slot belongs to another shard", function()
    ok("POST", "/septa", { name = "redis-slots-0-8191", types = "yes", shards = 1 })
    local status, reply = api:ask("PUT", "/septa/redis-slots-0-8191/value", { key = "foo", value = "1" })
    assert.equal(400, status)
    assert.matches("hash slot 12182", reply.detail)
    ok("PUT", "/septa/redis-slots-0-8191/value", { key = "{u:7}foo", value = "1" })
    ok("DELETE", "/septa/redis-slots-0-8191", { yes = true })
  end)

  it("rejects a JSON value or a sorted-set score if storing it would round a number or drop a null", function()
    set { key = "lua", lua = true, value = '{"a":1.0,"b":[],"c":{},"id":1234567890123456789}' }
    assert.equal('{"a":1.0,"b":[],"c":{},"id":1234567890123456789}', show "lua".value)
    for _, text in ipairs { '{"a":null}', "0.12345678901234567890123", "1e400", "1e-400", "12345678901234567890" } do
      assert.equal("EINVAL", code_of("PUT", { key = "lua", lua = true, value = text }), text)
    end
    assert.equal("EINVAL", code_of("PUT", { key = "z", type = "sorted", element = "a", value = "9007199254740993" }))
  end)

  it("returns only a part of a large string or hash, so that the response size is limited", function()
    pulse { "-e", [[local db = mycel:septum "db"; db:put("big", ("é"):rep(2000000)); db:put("odd", { 1 / 0, [5] = 1 })
      local fields = {}; for i = 1, 3000 do fields["f" .. i] = ("x"):rep(1000) end; db:hash("many"):put_all(fields)]] }
    local big = show "big"
    assert.same({ true, 4000000, true }, { big.is_partial, big.size, #big.value <= 256 << 10 })
    assert.is_true(show "odd".is_partial)
    local many = show("many", "&from=2990")
    assert.same({ 3000, 10, 2990 }, { many.count, #many.elements, many.elements[1].index })
    assert.is_true(#json.encode(show("many", "&limit=100000")) < 512 << 10)
  end)

  it("omits streams and the internal septa of workflows from the list of septa", function()
    ok("POST", "/streams", { name = "events", partitions = 1 })
    ok("POST", "/septa", { name = "positions", shards = 2 })
    ok("POST", "/definitions", { path = 'w.lua\nreturn { { "generate" }, { "stream", stream = "events" } }' })
    local names = {}
    for _, septum in ipairs(ok("GET", "/septa").items) do names[septum.name] = true end
    assert.same({ true, true, nil, nil }, { names.db, names.positions, names.events, names.definitions })
  end)

  it("requires the read permission to show a value, and both read and write to change it", function()
    api.credential = ok("PUT", "/users/root", { role = "admin" }).credential
    for role, read_status in pairs { read = 200, write = 403 } do
      ok("PUT", "/roles/" .. role, { right = { ("mycel:%s:db"):format(role) } })
      local credential = ok("PUT", "/users/" .. role, { role = role }).credential
      local user = setmetatable({ credential = credential, jar = api.jar .. role }, { __index = api })
      ok("PUT", "/septa/db/value", { key = "p", value = "1" })
      assert.equal(read_status, (user:ask("GET", "/septa/db/value?key=p")))
      assert.equal(403, (user:ask("PUT", "/septa/db/value", { key = "p", value = "2" })))
      assert.equal(403, (user:ask("DELETE", "/septa/db/value", { key = "p" })))
    end
  end)
end)
