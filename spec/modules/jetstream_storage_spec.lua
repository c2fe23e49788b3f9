-- Tests JetStream with messages that are offloaded to segment files, or whose segment file is lost.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local plain <const> = require "spec.nats.plain"
local uv <const> = require "luv"

describe("JetStream, with messages offloaded to files,", function()
  local folder, node, address

  local function pulse(...)
    local done <const> = helper.pulse(node, { ... })
    assert.equal(0, done.status, done.err)
    return done.out
  end

  before_each(function() folder = helper.new_folder() end)

  after_each(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("returns every subject of a multi_last request while some subjects are being overwritten", function()
    node, address = plain.start(folder, nil, "--store", "file:" .. folder .. "/store")
    local reader <close>, value <const> = Client.connect(address), ("x"):rep(1000)
    local writer <close> = Client.connect(address)
    local config <const> = { subjects = { "s.*" }, allow_direct = true, max_msgs_per_subject = 1 }
    assert.is_nil(reader:api("STREAM.CREATE.s", config).error)
    pulse("septum", "alter", "s", "memory=64KiB")
    for key = 1, 600 do assert(writer:publish("s." .. key, value).seq) end
    helper.wait_until("offloaded segments", 20, function()
      return pulse("-e", 'print(cytoplasm:stream("s"):info()[1].segments > 8)'):find "true"
    end)
    for round = 1, 15 do
      local subjects <const>, found = {}, 0
      for i = 0, 19 do subjects[#subjects + 1] = "s." .. 30 * i + round end
      reader:send("$JS.API.DIRECT.GET.s", { multi_last = subjects })
      for i = 1, 5 do writer:send(subjects[i], value) end
      while not reader:receive().headers:find "^NATS/1.0 %d" do found = found + 1 end
      for _ = 1, 5 do writer:receive() end
      assert.equal(#subjects, found)
    end
  end)

  it("serves concurrent multi_last requests whose messages together exceed the Lua memory limit", function()
    node, address = plain.start(folder)
    local client <close>, readers <const> = Client.connect(address), {}
    assert.is_nil(client:api("STREAM.CREATE.s", { subjects = { "s.*" }, allow_direct = true }).error)
    assert(client:publish("s.0", "first").seq)
    for key = 1, 200 do assert(client:publish("s." .. key, ("x"):rep(200000)).seq) end
    for i = 1, 10 do
      readers[i] = Client.connect(address)
      readers[i]:send("$JS.API.DIRECT.GET.s", { multi_last = { "s.*" }, batch = 1 })
    end
    for _, reader in ipairs(readers) do
      assert.equal("first", reader:receive().data)
      reader:close()
    end
  end)

  it("still lists a stream after the stream's message files are lost", function()
    node, address = plain.start(folder)
    pulse("-e", [[
      local stream = assert(cytoplasm:stream("events", { replicas = 0, subjects = { "events" } }))
      assert(stream:publish("events", "the first" .. " message"))
      for _ = 2, 300 do assert(stream:publish("events", ("x"):rep(100000))) end
      while stream:info()[1].files < 6 do task.sleep("50ms") end]])
    -- Until the journal is compacted, the node can restore the lost files from it.
    local count, search <const> = 300, { "grep", "-rq", "--exclude-dir=streams", "the first message", folder }
    helper.wait_until("a compaction", 60, function()
      if helper.run_program(search).status == 1 then return true end
      pulse("-e", 'for _ = 1, 10 do assert(cytoplasm:stream("events"):publish("events", ("x"):rep(100000))) end')
      count = count + 10
    end)
    helper.stop_node(node)
    local directory <const> = folder .. "/api-1.myco/streams"
    assert(uv.fs_rename(directory, folder .. "/lost"))
    node, address = plain.start(folder)
    local client <close> = Client.connect(address)
    helper.wait_until("the loss", 30, function()
      return helper.pulse(node, { "doctor" }).out:find "a stream has lost messages"
    end)
    assert.equal(count, client:api("STREAM.LIST", {}).streams[1].state.messages)
  end)
end)
