-- Tests C bindings that the Lua library calls only on Windows or on error paths.

local core <const> = require "mycorrizal.core"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

describe("the C bindings of the Lua library", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  it("truncate a file, and restrict its permissions to its owner", function()
    local path <const> = helper.write(folder .. "/file", "abcdef")
    local descriptor <const> = assert(uv.fs_open(path, "r+", 0))
    assert(core.truncate(descriptor, 2))
    assert(uv.fs_chmod(path, tonumber("666", 8)))
    assert(core.make_private(descriptor))
    uv.fs_close(descriptor)
    assert.equal("ab", helper.read(path))
    assert.equal(0, uv.fs_stat(path).mode & tonumber("077", 8))
    assert.is_nil((core.make_private(folder .. "/absent")))
  end)

  it("return errors for Windows services and named pipes on other systems", function()
    for _, name in ipairs { "create_service_directory", "install_service", "start_service", "remove_service" } do
      assert.matches("use systemd or launchd", select(2, core[name]("name", folder, "command")))
    end
    assert.matches("^ENOTSUP", select(2, core.listen_pipe("name", error)))
    assert.matches("^ENOTSUP", select(2, core.check_pipe_owner(0)))
    assert.same({ {}, {} }, { core.name_servers() })
    local ran <const> = helper.run { "--service", folder .. "/log", "run" }
    assert.same({ 1, true }, { ran.status, ran.err:find "use systemd or launchd" ~= nil })
    assert.equal(2, helper.run { "--service", folder .. "/log", "keygen" }.status)
  end)

  it("fail a discovery policy's store calls with ENOTSUP if the node has no object store", function()
    local kit <close> = require "mycorrizal.discovery.kit".new "test"
    for _, name in ipairs { "list", "get", "put", "del" } do
      assert.equal("ENOTSUP", select(3, kit.store[name]("key", "bytes")))
    end
  end)

  it("reject a --store URL whose scheme names a module that is not an object store driver", function()
    local ran <const> = helper.run { "run", "--data", folder .. "/data", "--store", "nats://bucket" }
    assert.not_equal(0, ran.status)
    assert.matches("nats%.%a+ is not an object store module", ran.err)
  end)

  it("compute the shard of a key", function()
    local node <close> = helper.open_node(folder)
    local septum <const>, shards <const> = assert(node.mycel:septum("rows", { hyphae = 4 })), {}
    for i = 1, 100 do shards[septum:hypha_of("key" .. i)] = true end
    assert.same({ [0] = true, true, true, true }, shards)
  end)

  it("compute the shard of each key under a range-based sharding policy", function()
    local sharding <const> = { strategy = "range", splits = { "m" } }
    local shards <const> = require "mycorrizal.policies".shards_of(sharding, 2, { "a", "m", "z" })
    assert.same({ 0, 1, 1 }, shards)
  end)

  it("fail gets with ENOMEM once 256 MiB of results are queued for a busy thread", function()
    local node <close> = helper.open_node(folder, { thread = true })
    local septum <const> = assert(node.mycel:septum("rows", { kind = "durable", hyphae = 1 }))
    assert(septum:put("key", ("x"):rep(4000000)))
    local counts <const>, calls <const> = { delivered = 0, ENOMEM = 0 }, 72
    for _ = 1, calls do
      assert(core.get(septum.handle, "key", nil, nil, nil, nil, function(value, _, code)
        local outcome <const> = value and "delivered" or code
        counts[outcome] = counts[outcome] + 1
      end))
    end
    -- Each call blocks this thread. The first returns when the gets have begun, and the second when they have ended.
    for _ = 1, 2 do septum:hypha_of "key" end
    helper.wait_until("all results", 30, function() return counts.delivered + counts.ENOMEM == calls end)
    assert.same({ delivered = 67, ENOMEM = 5 }, counts) -- The limit is 256 MiB.
  end)
end)
