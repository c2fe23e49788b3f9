-- Programs that open the bucket of a NATS client as a septum either share its keys, or get an error.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local plain <const> = require "spec.nats.plain"

describe("a bucket that a NATS client creates", function()
  local OPEN <const> = 'return assert(mycel:septum("carts", { kind = "durable", hyphae = 1 })):get "u"'
  local folder, node

  local function create_bucket(options)
    local address
    folder = helper.new_folder()
    node, address = plain.start(folder, options)
    local client <close> = Client.connect(address)
    local config <const> = { subjects = { "$KV.carts.>" }, max_msgs_per_subject = 1 }
    assert.is_nil(client:api("STREAM.CREATE.KV_carts", config).error)
    assert.is_nil(client:publish("$KV.carts.u", "tea").error)
  end

  after_each(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("is a septum with the option septum_buckets", function()
    create_bucket "septum_buckets = true"
    assert.matches("tea", helper.pulse(node, { "-e", OPEN }).out)
  end)

  it("otherwise prevents a separate septum of its name, but not a stream", function()
    create_bucket()
    assert.matches("is the stream KV_carts.*septum_buckets", helper.pulse(node, { "-e", OPEN }).err)
    assert.matches("no septum carts", helper.pulse(node, { "-e", 'assert(mycel:septum "carts")' }).err)
    assert.equal(0, helper.pulse(node, { "stream", "create", "carts" }).status)
  end)
end)
