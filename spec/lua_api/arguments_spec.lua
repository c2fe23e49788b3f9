-- No API call may report success after it has ignored part of its input, such as a list item, a condition, or the
-- failure of a callback.
local core = require "mycorrizal.core"
local helper = require "spec.support.helper"

describe("a Lua API call", function()
  local folder, node, s, stream, channel, exposed

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    s = assert(node.mycel:septum("arguments", { kind = "durable", hyphae = 1, types = "yes" }))
    stream = assert(node.cytoplasm:stream("kept", { replicas = 1 }))
    channel = assert(node.hypha:channel("talk", function() end))
    exposed = assert(node.hypha:expose("echo", function() return 1 end))
  end)

  teardown(function()
    channel:close()
    exposed:close()
    node:close()
    helper.remove(folder)
  end)

  before_each(function()
    for key in s:scan("", { keys_only = true }) do assert(s:del(key)) end
  end)

  -- Each row has a valid list item, and a function that passes a list to the call.
  for name, row in pairs {
    commit = { { "get", "k" }, function(list) return s:commit(list) end },
    put_many = { { "k", 1 }, function(list) return s:put_many(list) end },
    get_many = { "k", function(list) return s:get_many(list) end },
    del_many = { "k", function(list) return s:del_many(list) end },
    put_collection = { "a", function(list) return assert(s:put_collection("k", "list", list)) end },
    ["hash:get_many"] = { "a", function(list) return s:hash("k"):get_many(list) end },
    ["hash:del"] = { "a", function(list) return s:hash("k"):del(list) end },
    ["list:push_all"] = { "a", function(list) return s:list("k"):push_all(list) end },
    ["set:add"] = { "a", function(list) return s:set("k"):add(list) end },
    ["set:del"] = { "a", function(list) return s:set("k"):del(list) end },
    ["sorted:del"] = { "a", function(list) return s:sorted("k"):del(list) end },
    publish_many = { { "s", 1 }, function(list) return stream:publish_many(list) end },
    publish_sequenced = {
      { number = 1, subject = "s", data = 1 }, function(list) return stream:publish_sequenced("p", 0, list) end,
    },
    subjects = { "a.b", function(list) return node.cytoplasm:stream("bound", { replicas = 1, subjects = list }) end },
    tags = { "a", function(list) return node.hypha:advertise("v", { port = 1, tags = list }):close() end },
    send = { "nobody", function(list) return channel:send(1, list) end },
    hyphae = { 0, function(list)
      return node.mycel:accept_loss { septum = "arguments", hyphae = list, dry_run = true }
    end },
    join = { "127.0.0.1:1", function(list) return require("mycorrizal.node.options").for_open { join = list } end },
  } do
    it("rejects a list that has a nil item or a string key: " .. name, function()
      local item, call = row[1], row[2]
      assert.error_matches(function() call { item, nil, item } end, "item 2 of the list is nil")
      assert.error_matches(function() call { item, stray = item } end, "the list has the key 'stray'")
      assert.equal(0, s:count())
      call(table.pack(item))
    end)
  end

  it("to a function that was registered with expose() rejects a nil between the arguments", function()
    assert.error_matches(function() node.hypha:call("echo", 1, nil, 3) end, "item 2 of the list is nil")
    assert.equal(1, node.hypha:call("echo", 1, nil))
  end)

  local function with(item, fields)
    for name, field in pairs(fields) do item[name] = field end
    return item
  end

  local function transaction(reads, write)
    return s:transaction("k", function(tx)
      if reads then tx:get "k" end
      write(tx)
    end)
  end

  for name, write in pairs {
    update = function(o) return s:update("k", function() return 2 end, o) end,
    ["commit with named fields"] = function(o) return s:commit { with({ "put", "k", 2 }, o) } end,
    ["commit of expire with a TTL"] = function(o) return s:commit { { "expire", "k", "1h", o } } end,
    ["put_many with named fields"] = function(o)
      local versions, message, code = s:put_many { with({ "k", 2 }, o) }
      return versions and versions.k ~= 0 and versions.k, message, code
    end,
    ["tx:put"] = function(o) return transaction(false, function(tx) tx:put("k", 2, o) end) end,
    ["tx:put after a read"] = function(o) return transaction(true, function(tx) tx:put("k", 2, o) end) end,
    ["tx:del"] = function(o) return transaction(false, function(tx) tx:del("k", o) end) end,
    ["hash:incr"] = function(o) return s:hash("k"):incr("f", 1, o) end,
  } do
    it("applies if_present, if_absent and if_version: " .. name, function()
      assert.is_falsy((write { if_present = true }))
      assert.equal(0, s:count())
      if name == "hash:incr" then assert(s:hash("k"):put("f", 1)) else assert(s:put("k", 1)) end
      local function version() return s:page("k", nil, { keys_only = true })[3] end
      local before = version()
      assert.equal("ECONFLICT", select(3, write { if_absent = true }))
      assert.equal("ECONFLICT", select(3, write { if_version = before + 999 }))
      assert.equal(before, version())
      assert(write { if_version = before })
    end)
  end

  for name, write in pairs {
    touch = function() return s:touch("k", nil, { ttl = "1h" }) end,
    expire = function() return s:expire("k", nil, { ttl = "1h" }) end,
    commit = function() return s:commit { { "expire", "k", "1h" } } end,
    put_many = function() return s:put_many { { "k", 1, ttl = "1h" } } end,
    ["hash:incr"] = function() return s:del "k" and s:hash("k"):incr("f", 1, { ttl = "1h" }) end,
  } do
    it("applies its ttl option: " .. name, function()
      assert(s:put("k", 1))
      assert(write())
      assert.is_number(select(3, s:page "k").k)
    end)
  end

  it("to put_collection with if_absent stores the whole list, even if it is written in several parts", function()
    local items = {}
    for i = 1, 1500 do items[i] = i end
    assert(s:put_collection("k", "list", items, { if_absent = true }))
    assert.equal(1500, s:list("k"):count())
  end)

  for name, call in pairs {
    del = function() s:del("k", { if_absent = true }) end,
    del_many = function() s:del_many({ "k" }, { if_version = 999 }) end,
    commit = function() s:commit({ { "del", "k" } }, { if_version = 999 }) end,
    ["commit with a TTL"] = function() s:commit({ { "put", "k", 2 } }, { ttl = 1 }) end,
    ["item of commit"] = function() s:commit { { "del", "k", { fence = "a:1" } } } end,
    ["item of put_many"] = function() s:put_many { { "k", 2, fence = "a:1" } } end,
    ["tx:put"] = function() transaction(false, function(tx) tx:put("k", 2, { fence = "a:1" }) end) end,
    delete_septum = function() node.mycel:delete_septum("none", { if_version = 999 }) end,
    publish = function() node.cytoplasm:publish("s", 1, { if_next = 999 }) end,
    ["delayed publish"] = function() node.cytoplasm:publish("s", 1, { delay = 9, headers = { a = "b" } }) end,
    ["stream:publish"] = function() stream:publish("s", 1, { if_absent = true }) end,
    ["item of publish_many"] = function() stream:publish_many { { "s", 1, id = "once" } } end,
    ["publish_many with an ID condition"] = function() stream:publish_many({ { "s", 1 } }, { if_last_id = "a" }) end,
    ["publish_many with a TTL"] = function() stream:publish_many({ { "s", 1 } }, { ttl = 1 }) end,
    push = function() node.jobs:push("q", 1, { if_absent = true }) end,
  } do
    it("raises an error for an option that it does not support: " .. name, function()
      assert(s:put("k", 1))
      assert.error_matches(call, "does not support the option")
      assert.equal(1, (s:get "k"))
    end)
  end

  it("accepts unsupported options that cannot affect its result", function()
    local report = stub(core, "report")
    finally(function() report:revert() end)
    assert(s:put("k", 1))
    assert.same({ k = 1 }, (s:get_many({ "k" }, { ttl = 5, if_absent = true })))
    assert.equal(1, s:del_many({ "k" }, { ttl = 5, if_present = true, if_absent = false }))
  end)

  for name, call in pairs {
    update = function(fail) return s:update("k", fail) end,
    transaction = function(fail)
      return s:transaction("k", function(tx)
        tx:put("k", 2)
        return fail()
      end)
    end,
  } do
    it("fails and writes nothing if its callback returns nil and a message: " .. name, function()
      assert(s:put("k", 1))
      assert.same({ nil, "no funds", "ELUA" }, { call(function() return nil, "no funds" end) })
      assert.same({ nil, "no funds", "EIO" }, { call(function() return nil, { message = "no funds" }, "EIO" end) })
      assert.equal(1, (s:get "k"))
    end)
  end

  it("to advertise() logs the error message of the service's failed health check", function()
    local said, report = nil, stub(core, "report")
    report.invokes(function(text) said = text end)
    finally(function() report:revert() end)
    local _ <close> = node.hypha:advertise("ill", { port = 1, check = function() return nil, "no disk" end })
    helper.wait_until("the log line", 20, function() return said end)
    assert.matches("service ill: .*no disk", said)
  end)

  it("rejects a handler of the wrong type, and an unknown job state", function()
    assert.error_matches(function() node.jobs:work("idle", {}) end, "the handler must be a function")
    assert.error_matches(function() node.nodosum:campaign("e", print) end, "the handlers must be a table")
    assert.matches("invalid state 'daed'", (select(2, node.jobs:list("q", "daed"))))
  end)
end)
