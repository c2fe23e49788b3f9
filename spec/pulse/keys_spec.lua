-- Tests pulse's key commands other than put and get. Catches a scan that is silently truncated, keys that are missed or
-- repeated between pages, a watch that cannot resume, and a partially applied transaction.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("pulse", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts", "--hyphae", "8" }).status)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  local function pulse(...)
    return helper.pulse(node, { ... })
  end

  local function done(...)
    local ran = pulse(...)
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  local function lines(text)
    local list = {}
    for line in text:gmatch("[^\n]+") do list[#list + 1] = json.decode(line) end
    return list
  end

  describe("scan", function()
    setup(function()
      local records = {}
      for i = 1, 1203 do records[i] = ('{"key":"s:%04d","value":"v"}'):format(i) end
      assert.equal(0, helper.pulse(node, { "load", "carts", "-" }, table.concat(records, "\n")).status)
    end)

    it("returns a key range in order, and resumes from a cursor", function()
      assert.equal("s:0998\tv\ns:0999\tv\ns:1000\tv\n", done("scan", "carts", "--start=s:0998", "--stop=s:1001"))
      local all = lines(done("scan", "carts", "s:", "--sorted", "--all", "--json"))
      assert.equal(1203, #all)
      for i, item in ipairs(all) do assert.equal(("s:%04d"):format(i), item.key) end
      local page = lines(done("scan", "carts", "s:", "--reverse", "--limit=2", "--json"))
      assert.same({ "s:1203", "s:1202" }, { page[1].key, page[2].key })
      local cursor = "--cursor=" .. page[3].cursor
      assert.equal("s:1201\tv\n", done("scan", "carts", "s:", "--reverse", "--limit=1", cursor))
      assert.matches("same order", pulse("scan", "carts", "s:", cursor).err)
    end)

    it("prints a cursor only if more keys remain", function()
      local seen, count, cursor, parts = {}, 0, nil, 0
      repeat
        local ran = pulse("scan", "carts", "s:", "--json", "--limit=401", cursor and "--cursor=" .. cursor)
        assert.equal(0, ran.status, ran.err)
        cursor = nil
        for _, item in ipairs(lines(ran.out)) do
          cursor = item.cursor or cursor
          if item.key then seen[item.key], count = true, count + 1 end
        end
        local note = "there are more keys: continue with --cursor %s, or use --all\n"
        assert.equal(cursor and note:format(cursor) or "", ran.err)
        parts = parts + 1
      until not cursor
      assert.same({ 3, 1203 }, { parts, count })
      for i = 1, 1203 do assert.is_true(seen[("s:%04d"):format(i)]) end
    end)

    it("returns 1,000 keys by default, and all keys with --all", function()
      local some = pulse("scan", "carts", "s:")
      assert.equal(1000, select(2, some.out:gsub("\n", "")))
      assert.matches("there are more keys", some.err)
      local all = pulse("scan", "carts", "s:", "--all")
      assert.same({ 1203, "" }, { select(2, all.out:gsub("\n", "")), all.err })
      assert.equal("", pulse("scan", "carts", "s:000", "--limit", "9").err)
      assert.matches("invalid cursor", pulse("scan", "carts", "--cursor", "x").err)
    end)
  end)

  -- The response must not exceed the node's buffer for a slow client.
  it("prints all keys of a scan that returns 40 values of 1 MiB each", function()
    local large = ("x"):rep(1 << 20)
    for i = 1, 40 do
      assert.equal(0, helper.pulse(node, { "put", "carts", "large:" .. i, "--file", "-" }, large).status)
    end
    local scan = ("%s/bin/pulse --connect %s scan carts large: | wc -lc"):format(helper.build, node.socket)
    local ran = helper.run_program { "sh", "-c", scan }
    local lines_there, bytes = ran.out:match("(%d+)%s+(%d+)")
    assert.same({ "", 40 }, { ran.err, tonumber(lines_there) })
    assert.is_true(tonumber(bytes) > 40 << 20)
  end)

  it("gets and deletes several keys in one command", function()
    done("put", "carts", "a", "1")
    done("put", "carts", "b", "2")
    local ran = pulse("get", "carts", "b", "none", "a")
    assert.same({ out = "b\t2\na\t1\n", err = "pulse: carts has no key 'none'\n", status = 1 }, ran)
    assert.equal("1", lines(done("get", "carts", "a", "b", "--json"))[1].value)
    assert.equal(1, pulse("del", "carts", "a", "none").status)
    assert.equal(1, pulse("get", "carts", "a").status)
    done("put", "carts", "a", "1")
    assert.equal(2, pulse("del", "carts", "a", "b", "--if-version", "7").status)
    assert.same({ deleted = 2 }, json.decode(done("del", "carts", "a", "b", "--json")))
  end)

  it("prints a key's version for use with --if-version, and preserves its TTL with --keep-ttl", function()
    done("put", "carts", "v", "1", "--ttl", "1h")
    local version = done("get", "carts", "v", "--version"):match("^(%d+)\t1$")
    done("put", "carts", "v", "2", "--if-version", version, "--keep-ttl")
    assert.equal(2, pulse("put", "carts", "v", "3", "--if-version", version).status)
    local item = json.decode(done("get", "carts", "v", "--version", "--json"))
    assert.equal("2", item.value)
    assert.is_true(item.version > tonumber(version) and item.expires_ms > 3500000)
    done("put", "carts", "v", "4")
    assert.is_nil(json.decode(done("get", "carts", "v", "--version", "--json")).expires_ms)
    assert.equal(2, pulse("put", "carts", "v", "5", "--ttl", "1h", "--keep-ttl").status)
  end)

  it("sets the TTL of an existing key with `expire`", function()
    done("put", "carts", "e", "x")
    assert.equal("", done("expire", "carts", "e", "50ms"))
    helper.wait_until("its end", 5, function() return pulse("get", "carts", "e").status == 1 end)
    assert.equal(1, pulse("expire", "carts", "e", "1h").status)
  end)

  it("treats a TTL of 0 as no expiry, and rejects a TTL that is too long", function()
    for _, line in ipairs { { "put", "carts", "f", "x", "--ttl", "0" }, { "expire", "carts", "f", "0" } } do
      done(table.unpack(line))
      local item = json.decode(done("get", "carts", "f", "--version", "--json"))
      assert.same({ "x" }, { item.value, item.expires_ms })
    end
    for _, long in ipairs { "9223372036854775807", "10000000000000000", "18446744073709552" } do
      assert.matches("is too long: the maximum is", pulse("put", "carts", "f", "y", "--ttl", long).err)
      assert.matches("is too long: the maximum is", pulse("expire", "carts", "f", long).err)
    end
    assert.equal("x", done("get", "carts", "f"))
  end)

  it("applies all changes of a `commit` or none", function()
    local version = done("commit", "carts", "put {c}.cart three apples", "incr {c}.items 3", "check {c}.gone absent")
    assert.matches("^%d+\n$", version)
    assert.equal("three apples", done("get", "carts", "{c}.cart"))
    local refused = pulse("commit", "carts", "incr {c}.items", "check {c}.cart absent")
    assert.equal(2, refused.status)
    assert.matches("ECONFLICT", refused.err)
    assert.equal("3", done("get", "carts", "{c}.items"))
    local result = json.decode(done("commit", "carts", "take {c}.cart", "incr {c}.items", "--json"))
    assert.same({ "three apples", 4 }, result.results)
    assert.matches("invalid change 'set {c} x'; see `pulse commit", pulse("commit", "carts", "set {c} x").err)
    assert.matches("'put {c}'; see `pulse commit", pulse("commit", "carts", "put {c}").err)
    local apart = pulse("commit", "carts", "put one x", "put two x", "put three x")
    assert.matches("the keys are in different shards", apart.err)
  end)

  it("updates a key with `process`, which runs a Lua function that a policy defines", function()
    local path = helper.write(folder .. "/counts.lua", [[
return {
  kind = "processor",
  doc = "Counts.",
  process = {
    add = function(value, item) return (value or 0) + item.n, { sum = (value or 0) + item.n } end,
    greet = function(value, who) return value, "hello " .. who end,
    drop = function() return nil end,
  },
  examples = {
    { given = { name = "greet", args = "x" }, expect = function(answer) return answer.result == "hello x" end },
  },
}
]])
    done("policy", "apply", path)
    assert.equal('{"sum":3}\n', done("process", "carts", "p", "add", '{"n": 3}'))
    assert.equal('{"sum":5}\n', done("process", "carts", "p", "add", '{"n": 2}'))
    assert.equal("hello bob", done("process", "carts", "p", "greet", "bob"))
    assert.equal("", done("process", "carts", "p", "drop"))
    assert.equal(1, pulse("get", "carts", "p").status)
    assert.matches("EPOLICY", pulse("process", "carts", "p", "nothing").err)
  end)

  it("accepts the name of a built-in policy, such as placement/weighted, instead of a policy file", function()
    assert.matches("^placement/weighted: ", done("policy", "check", "placement/weighted"))
    assert.matches("^SEPTUM ", done("policy", "try", "placement/weighted"))
    assert.equal(1, pulse("policy", "diff", "placement/weighted").status) -- It differs from the active policy.
    assert.matches("placement/wieghted: No such file", pulse("policy", "check", "placement/wieghted").err)
  end)

  it("resumes a watch from a resume token, and reports missed changes", function()
    done("septum", "create", "watched", "--hyphae", "1")
    local function watch(...)
      local told, last = {}, nil
      for _, item in ipairs(lines(pulse("watch", "watched", "--json", "--tokens", "--timeout", "10", ...).out)) do
        if item.kind == "token" then last = item.token else told[#told + 1] = item.value or item.kind end
      end
      return told, last
    end
    local _, start = watch("--count", "0")
    for i = 1, 5 do done("put", "watched", "k" .. i, tostring(i)) end
    local told, token = watch("--from", start, "--count", "1") -- All five changes arrive in one batch.
    assert.same({ "1", "2", "3", "4", "5" }, told)
    done("put", "watched", "k6", "6")
    assert.same({ "6" }, (watch("--from", token, "--count", "1")))
    assert.matches("invalid token", pulse("watch", "watched", "--from", "xyz").err)

    local lost = token:sub(1, -17) .. ("f"):rep(16) -- Replace the token's offset with one that is not in the log.
    local ran = pulse("watch", "watched", "--from", lost, "--count", "1", "--timeout", "10")
    assert.matches("^resync\tthe watch missed changes that are no longer retained\n", ran.out)
  end)

  it("shows a key's shard, primary, version and expiry with `why`", function()
    done("put", "carts", "w", "12345", "--ttl", "1h")
    local place = json.decode(done("why", "carts", "w", "--json"))
    assert.same({ "api-1", "api-1", 5, "carts" }, { place.primary, place.in_sync, place.size, place.septum })
    assert.matches("^in %d+m$", place.expires)
    local text = done("why", "carts", "w")
    assert.matches(("\nhypha +%d\n"):format(place.hypha), text)
    assert.matches("\nversion +" .. place.version, text)
    assert.equal("absent", json.decode(done("why", "carts", "nobody", "--json")).version)
    assert.equal(1, pulse("why", "nothing", "w").status)
  end)

  it("lists the most frequently read keys with `hot`", function()
    local first
    done("put", "carts", "busy", "x")
    -- The node samples reads, so repeat them until the key is reported as hot.
    helper.wait_until("it to be hot", 20, function()
      done("-e", "for _ = 1, 20000 do mycel.carts:get('busy') end")
      first = json.decode(done("hot", "carts", "--json", "--limit", "1"))
      return first[1] and first[1].per_second > 100
    end)
    assert.equal(1, #first)
    assert.same({ "carts", "busy", "api-1" }, { first[1].septum, first[1].key, first[1].node })
    assert.matches("^SEPTUM +KEY +PER_SECOND +HYPHA +NODE\ncarts +busy +%d", done("hot"))
    assert.same({}, json.decode(done("hot", "others", "--json")))
  end)
end)
