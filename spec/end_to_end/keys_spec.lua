-- Rotates the gossip key while clients write: installs a new key, switches to it, and removes the old key. Would catch:
-- a member whose gossip is rejected, a failed write, a restart that returns to the old key, a new node that is rejected
-- although its key is in the key ring, and a node that is admitted with an unknown key.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"
local task <const> = require "mycorrizal.task"

describe("a gossip key rotation", function()
  local cluster, written, failed, writer, key_files, keys

  local function new_key(name)
    local process = helper.spawn({ helper.build .. "/bin/mycorrizal", "keygen" })
    process:wait_end()
    keys[name] = process.out:match("%S+")
    key_files[name] = helper.write(cluster.folder .. "/" .. name .. ".key", process.out)
    return { args = { "--key", key_files[name] } }
  end

  -- Nodes update their key file, so a node that must have only the old key needs a new file.
  local function only_old_key(name)
    return { args = { "--key", helper.write(("%s/%s.key"):format(cluster.folder, name), keys.old) } }
  end

  local function write_on()
    while true do
      written = written + 1
      if cluster:pulse("a", "put", "orders", "k" .. written, "v").status ~= 0 then failed = failed + 1 end
    end
  end

  local function ring(name)
    local ids = {}
    for i, key in ipairs(assert(cluster:ask(name, "keys", "list"))) do ids[i] = key.id end
    return ids
  end

  local function await_ring(count)
    helper.wait_until(("%d keys everywhere"):format(count), 30, function()
      return #ring("a") == count and #ring("b") == count and #ring("c") == count
    end)
  end

  local function await_first(id)
    helper.wait_until(id .. " to seal everywhere", 30, function()
      return ring("a")[1] == id and ring("b")[1] == id and ring("c")[1] == id
    end)
  end

  local function metric(name, wanted)
    for _, one in ipairs(assert(cluster:ask(name, "metrics"))) do
      if one.name == wanted then return one.value end
    end
  end

  local function change(...)
    local ended = cluster:pulse("b", "keys", ...)
    assert.equal(0, ended.status, ended.err)
  end

  before_each(function()
    written, failed, key_files, keys = 0, 0, {}, {}
    cluster = cluster_module.new({ "a", "b", "c", "d", "e" }, { expect = 3 })
    cluster:start({ "a", "b", "c" }, new_key("old"))
    assert.equal(0, cluster:pulse("a", "septum", "create", "orders", "--replicas", "1").status)
    helper.wait_until("the feature to be active", 30, function()
      return cluster:pulse("a", "features").out:find("keyring +yes")
        or cluster:log("a"):find("activated the features")
    end)
    writer = task.start(write_on)
  end)

  after_each(function()
    writer:cancel()
    cluster:close()
  end)

  it("loses no gossip message or write, persists across a restart, "
    .. "and does not let a node with an unknown key join", function()
    local old = ring("a")[1]
    new_key("new")
    assert.equal(2, cluster:pulse("b", "keys", "install").status)
    change("install", keys.new)
    await_ring(2)
    local new = ring("a")[2]
    assert.matches("encrypts gossip: switch to another key first", cluster:pulse("b", "keys", "remove", old).err)
    change("use", new)
    await_first(new)
    cluster:start({ "d" }, only_old_key("d")) -- the old key is still in the key ring, but no longer encrypts
    helper.wait_until("d to use the new key", 30, function() return ring("d")[1] == new end)
    change("remove", old)
    await_ring(1)
    helper.wait_until("d to have the ring", 30, function() return ring("d")[1] == new and #ring("d") == 1 end)
    for _, name in ipairs({ "a", "b", "c" }) do -- d is left out because it started without the new key.
      assert.equal(0, metric(name, "mycorrizal_gossip_foreign_total"), name .. " rejected a datagram")
    end
    assert.equal(0, failed)
    assert.is_true(written > 0)

    cluster:stop("c") -- c restarts with a key file that has only the old key
    cluster:start({ "c" }, only_old_key("c"))
    assert.same({ new }, ring("c"))

    new_key("foreign")
    cluster:spawn("e", { args = { "--key", key_files.foreign } })
    helper.wait_until("the unknown key to be counted", 30, function()
      return metric("a", "mycorrizal_gossip_foreign_total") > 0
    end)
    for _, member in ipairs(cluster:ask("a", "members")) do assert.not_equal("e", member.name) end
    assert.not_matches(keys.new, cluster:log("a"), 1, true)
    assert.equal(384, assert(uv.fs_stat(cluster.nodes.a.data .. "/keys")).mode & 511) -- 0600
    assert.not_matches(keys.new, cluster:pulse("a", "keys", "list").out, 1, true)
  end)
end)
