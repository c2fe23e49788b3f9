-- Deleting a JetStream consumer removes its metadata from the _nats septum, and then its consumer group. These tests
-- perform one of the steps manually, so that a request arrives at a known point of the deletion.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local plain <const> = require "spec.nats.plain"
local pulse <const> = require "pulse.client"

describe("a deleted JetStream consumer", function()
  local folder, node, client, admin, stream

  local function eval(code)
    return assert(admin:request { op = "eval", code = (code:gsub("STREAM", ("%q"):format(stream))) }).text
  end

  local function add(policy)
    return client:add_consumer(stream, { name = "c", durable_name = "c", ack_policy = policy }).num_pending
  end

  local function delete() assert.is_true(client:api(("CONSUMER.DELETE.%s.c"):format(stream)).success) end

  local function take(count) return client:fetch(stream, "c", count)[count] end

  setup(function()
    local address
    folder = helper.new_folder()
    node, address = plain.start(folder)
    client, admin = Client.connect(address), assert(pulse.connect(node.socket))
  end)

  teardown(function()
    client:close()
    admin:close()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  before_each(function()
    stream = ("s%x"):format(math.random(0))
    assert.is_nil(client:api("STREAM.CREATE." .. stream).error)
    for _ = 1, 3 do client:publish(stream, "x") end
    add "all"
  end)

  it("does not have its underlying consumer group recreated by a late ACK under ack_policy all", function()
    local msg <const> = take(2)
    eval "assert(cytoplasm:stream(STREAM):delete_group 'c')"
    client:request(msg.reply, "+ACK")
    assert.equal("0", eval "return #cytoplasm:stream(STREAM):info()[1].groups")
    assert.equal(1, take(1).seq) -- The consumer's metadata still exists, so the consumer restarts from message 1.
  end)

  it("does not pass its progress on to a consumer of the same name that is created during the deletion", function()
    client:request(take(2).reply, "+ACK")
    eval "assert(mycel:septum('_nats'):del(node:inspect('septa/' .. STREAM).id .. '/c'))"
    assert.equal(3, add "explicit")
  end)

  it("fails a late fetch with ECONFLICT, without affecting a new consumer of the same name", function()
    local fetch <const> = "return (select(3, stale:fetch(3, { wait = '1s' })))"
    local function await_rejection()
      helper.wait_until("the fetch fails", 30, function() return eval(fetch) == '"ECONFLICT"' end)
    end
    delete()
    eval "stale = assert(cytoplasm:stream(STREAM):consume('c', { owner = 7, from = 3, filter = 'other' }))"
    eval "assert(cytoplasm:stream(STREAM):delete_group 'c')"
    await_rejection()
    assert.equal(3, add "none")
    await_rejection()
    assert.equal(3, take(3).seq)
    eval "stale:close()"
  end)
end)
