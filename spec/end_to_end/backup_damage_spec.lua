-- Tests corruption of the object store that would prevent a restore. Would catch: a backup into a directory that was
-- replaced, an ownership record (claim) that is never verified or repaired, and a corrupt manifest that also blocks the
-- restore of an earlier point.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("a damaged object store", function()
  local folder, store, node, keys

  local function shell(script)
    local ran = helper.run_program { "sh", "-ec", ("umask 077; cd '%s'; %s"):format(folder, script) }
    assert.equal(0, ran.status, ran.err)
  end

  local function pulse(...)
    local ran = helper.pulse(node, { ... })
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  local function offline(...)
    local words = { ... }
    return helper.run(table.move({ "--store", store, "--store-key", keys }, 1, 4, #words + 1, words))
  end

  local function stop()
    if node then helper.stop_node(node) end
    node = nil
  end

  local function start(key_file)
    stop()
    keys = key_file and folder .. "/" .. key_file or keys
    node = helper.start_node(folder, "--store", store, "--store-key", keys)
  end

  local function restored_value()
    stop()
    helper.remove(folder .. "/api-1.myco")
    start()
    return pulse("get", "orders", "k"):match("%w+")
  end

  local function corrupt(path, offset)
    shell(("printf XXXX | dd of=%s bs=1 seek=%d conv=notrunc"):format(path, offset))
  end

  before_each(function()
    folder = helper.new_folder()
    store = "file:" .. folder .. "/store"
    for _, name in ipairs { "old", "new" } do helper.write(folder .. "/" .. name, helper.run({ "keygen" }).out) end
    shell("chmod 600 old new; cat new old >both")
    start("old")
    pulse("septum", "create", "orders", "--replicas", "0", "--hyphae", "2")
    pulse("put", "orders", "k", "first")
    pulse("backup", "now")
  end)

  after_each(function()
    stop()
    helper.remove(folder)
  end)

  it("whose directory was replaced makes backups fail until the operator takes ownership with "
    .. "`pulse backup claim`", function()
    shell("mv store store.old; mkdir store")
    local failed = helper.pulse(node, { "backup", "now" })
    assert.not_equal(0, failed.status)
    assert.matches("directory was deleted, replaced or unmounted", failed.err)
    helper.wait_until("doctor", 30, function()
      return helper.pulse(node, { "doctor" }).out:find("backups fail.*deleted or replaced.*pulse backup claim")
    end)
    start()
    pulse("backup", "claim")
    assert.equal("first", restored_value())
  end)

  it("is repaired by a full backup if an encryption key that it still needed was removed", function()
    start("both")
    pulse("backup", "now")
    start("new")
    pulse("backup", "now", "--full")
    assert.equal(0, offline("backup", "verify").status)
    assert.equal("first", restored_value())
  end)

  it("gets its corrupt ownership record (which cluster owns the store) replaced by the next backup", function()
    corrupt("store/cluster/1", 40)
    pulse("backup", "now")
    assert.equal(0, offline("backup", "verify").status)
    assert.equal("first", restored_value())
  end)

  -- In an encrypted object, offset 8 is in the key ID, and offset 40 is in the ciphertext.
  for _, case in ipairs { { "1", 40 }, { "1", 8 }, { "live-*", 8 } } do
    it(("fails verification if its object cluster/%s is corrupt at offset %d, "
      .. "until a forced restore repairs it"):format(case[1], case[2]), function()
      stop()
      corrupt(("$(ls store/cluster/%s)"):format(case[1]), case[2])
      local verified = offline("backup", "verify")
      assert.equal(1, verified.status)
      assert.matches("damaged: .*cluster/.*restore %-%-at 0s %-%-force", verified.err)
      assert.equal(0, offline("restore", "--at", "0s", "--force").status)
      assert.equal(0, offline("backup", "verify").status)
      assert.equal("first", restored_value())
    end)
  end

  it("fails verification if its newest manifests (the indexes of restore points) are missing", function()
    helper.pause(node.process) -- Otherwise the node could delete a file while cp runs.
    shell("cp -a store/m older")
    node.process:kill "sigcont"
    pulse("put", "orders", "k", "second")
    stop()
    shell("rm -r store/m; mv older store/m")
    local verified = offline("backup", "verify")
    assert.equal(1, verified.status)
    assert.matches("newest manifests.* are missing", verified.err)
  end)

  for _, offset in ipairs { 8, 40 } do
    it(("still restores an earlier point if its newest manifest is corrupt at offset %d"):format(offset), function()
      local time = json.decode(pulse("backup", "verify", "--json")).time
      pulse("put", "orders", "k", "second")
      start()
      pulse("backup", "now")
      stop()
      corrupt("$(find store/m -type f | sort | tail -1)", offset)
      assert.equal(1, offline("backup", "verify").status)
      assert.matches(time, offline("backup", "list").out, 1, true)
      local restored = offline("restore", "--at", time, "--force")
      assert.equal(0, restored.status, restored.err)
      assert.equal("first", restored_value())
    end)
  end
end)
