-- A program that opens a NATS key-value bucket as a septum either sees the same keys or gets an error. A bucket
-- requires mycel permissions, whether it is stored as a septum or as a stream. spec/released tests which storage an
-- upgraded cluster uses by default.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local plain <const> = require "spec.nats.plain"

describe("a key-value bucket that a NATS client creates", function()
  local OPEN <const> = 'return assert(mycel:septum("carts", { kind = "durable", hyphae = 1 })):get "u"'
  local folder, node, address

  local function pulse(...)
    local result <const> = helper.pulse(node, { ... })
    assert.equal(0, result.status, result.err)
    return result.out
  end

  local function create_bucket(options)
    folder = helper.new_folder()
    node, address = plain.start(folder, options)
    local client <close> = Client.connect(address)
    local config <const> = { subjects = { "$KV.carts.>" }, max_msgs_per_subject = 1, allow_direct = true }
    assert.is_nil(client:api("STREAM.CREATE.KV_carts", config).error)
    assert.is_nil(client:publish("$KV.carts.u", "tea").error)
  end

  local function login(name, ...)
    pulse("role", "set", name, "--", ...)
    local secret <const> = pulse("user", "set", name, "--role", name):match(name .. ":(%S+)")
    return plain.talk(address, json.encode { headers = true, user = name, pass = secret })
  end

  local function may(user, ...)
    return pulse("-e", ("return node.access:may({ name = %q }, %q, %q, %q) or false"):format(user, ...)) == "true\n"
  end

  after_each(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("is stored as a septum if buckets = 'septum', and a stream of the same name cannot replace it", function()
    create_bucket "buckets = 'septum'"
    assert.matches("tea", pulse("-e", OPEN))
    assert.matches("bucket of this name already exists",
      helper.pulse(node, { "-e", 'assert(cytoplasm:stream("KV_carts", { bucket = "yes" }))' }).err)
    pulse("-e", 'assert(cytoplasm:stream("KV_carts", { subjects = "$KV.carts.>", per_subject = 1 }))')
    local client <close> = Client.connect(address)
    assert.is_nil(client:api("STREAM.INFO.KV_carts").error)
    assert.is_nil(client:publish("$KV.carts.u", "milk").error)
    assert.matches("milk", pulse("-e", OPEN))
  end)

  it("is stored as a stream by default, and then blocks a septum of the same name, but not a stream", function()
    create_bucket()
    assert.matches("a stream stores the bucket.*create its septum first", helper.pulse(node, { "-e", OPEN }).err)
    assert.matches("no septum carts", helper.pulse(node, { "-e", 'assert(mycel:septum "carts")' }).err)
    pulse("stream", "create", "carts")
  end)

  it("is not accessible to a user who has only messaging (cytoplasm) permissions", function()
    create_bucket()
    pulse("stream", "create", "carts")
    pulse("stream", "create", "KV_ordinary")
    local messaging <close> = login("messaging", "cytoplasm:*:*")
    local both <close> = login("both", "cytoplasm:*:*", "mycel:*:carts")
    local data <close> = login("data", "mycel:*:carts")
    for _, need in ipairs {
      { "cytoplasm", "read", "KV_carts" }, { "mycel", "read", "KV_carts" }, { "cytoplasm", "manage", "KV_carts" },
      { "cytoplasm", "write", "$KV.carts.u" },
    } do
      assert.is_false(may("messaging", table.unpack(need)))
      assert.is_true(may("both", table.unpack(need)))
    end
    assert.is_true(may("messaging", "cytoplasm", "read", "KV_ordinary"))

    assert.matches("Permissions Violation", messaging:ask "SUB $KV.carts.u 1\r\n")
    assert.matches("Permissions Violation", both:ask "SUB $KV.*.u 1\r\n")
    assert.not_matches("Permissions Violation", both:ask "SUB $KV.carts.> 2\r\n")
    for client, expected in pairs { [messaging] = "permission mycel:read:carts", [data] = "Nats%-Sequence: 1" } do
      client:ask "SUB _INBOX.get 3\r\n"
      client:send "PUB $JS.API.DIRECT.GET.KV_carts.$KV.carts.u _INBOX.get 0\r\n\r\n"
      assert.matches(expected, client:read "\r\n\r\n")
    end
  end)
end)

describe("a stream that a Lua program creates", function()
  it("reports the largest possible max_age to JetStream clients if its TTL exceeds that value", function()
    local folder <const> = helper.new_folder()
    local node <const>, address <const> = plain.start(folder)
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local create <const> = 'assert(cytoplasm:stream("long", { subjects = { "long.>" }, ttl = "110000d" }))'
    local result <const> = helper.pulse(node, { "-e", create })
    assert.equal(0, result.status, result.err)
    local client <close> = Client.connect(address)
    assert.equal(math.maxinteger, client:api("STREAM.INFO.long").config.max_age)
  end)
end)
