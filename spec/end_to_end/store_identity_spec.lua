-- Tests that each object store belongs to exactly one cluster. Would catch: a member that restarts with another store,
-- an unrelated node that takes over a running cluster's store, a move to another store that loses data, and an
-- accept-loss that ignores the backup.

local cluster_module = require "spec.support.cluster"
local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"

local pulse = matrix.pulse

describe("a cluster's object store", function()
  local cluster

  local function store(directory) return ("file:%s/%s"):format(cluster.folder, directory or "store") end

  local function start(names)
    cluster = cluster_module.new(names, { expect = #names })
    cluster.options.args = { "--store", store() }
    cluster:start(names)
    pulse(cluster, "a", "septum", "create", "orders", "--level", "object", "--replicas", "0", "--hyphae", "8")
    matrix.wait_primary(cluster, names[#names], "orders")
    matrix.fill(cluster, "a", "orders", 100)
  end

  local function count()
    return helper.wait_until("shards", 30, function() return tonumber(cluster:pulse("a", "count", "orders").out) end)
  end

  local function has_finding(code)
    for _, finding in ipairs(matrix.findings(cluster, "a") or {}) do
      if finding.code == code then return finding end
    end
  end

  local function lose_c()
    cluster:stop("c", "sigkill")
    helper.wait_until("removal", 30, function() return cluster:pulse("a", "remove", "c", "--force").status == 0 end)
  end

  local function accept_loss(...)
    local words = { "hypha", "accept-loss", "orders", "--all-lost", ... }
    return helper.wait_until("the accepted loss", 30, function()
      local ran = cluster:pulse("a", table.unpack(words))
      return ran.status == 0 and ran.out:find("are now lost", 1, true) and ran.out
    end)
  end

  after_each(function() cluster:close() end)

  it("must match the --store option of a restarting member, or that member exits", function()
    start { "a", "b", "c" }
    cluster:stop("c", "sigkill")
    cluster:spawn("c", { args = { "--store", store("stroe") } })
    assert.not_equal(0, cluster:wait_end("c"))
    assert.matches("object store is not the cluster's store", cluster:log("c"))
    cluster:start { "c" }
    assert.equal(100, count())
  end)

  it("cannot be taken over by a node outside the running cluster, even on a second attempt", function()
    start { "a" }
    for _ = 1, 2 do
      local stray = helper.run {
        "run", "--name", "stray", "--cluster", "shop", "--data", cluster.folder .. "/stray.myco", "--store", store(),
      }
      assert.not_equal(0, stray.status)
      assert.matches("a running cluster uses this object store", stray.err)
    end
    pulse(cluster, "a", "put", "orders", "k1", "w")
  end)

  it("can be moved by giving up the old location (pulse backup release) and taking the new one (pulse "
    .. "backup claim)", function()
    start { "a" }
    pulse(cluster, "a", "backup", "release")
    assert.matches("pulse backup claim", has_finding("store_released").advice)
    cluster:stop("a")
    cluster.options.args = { "--store", store("new") }
    cluster:start { "a" }
    pulse(cluster, "a", "backup", "claim")
    assert.is_nil(has_finding("store_released"))
    pulse(cluster, "a", "put", "orders", "k101", "v")
    cluster:stop("a")
    helper.remove(cluster.nodes.a.data)
    cluster:start { "a" }
    assert.equal(101, count())
  end)

  it("cannot be taken over with pulse backup claim while a shard has no running replica", function()
    start { "a", "b", "c" }
    cluster:stop("c", "sigkill")
    helper.wait_until("a lost shard", 30, function()
      return cluster:pulse("a", "hypha", "accept-loss", "orders", "--all-lost", "--dry-run").out:find("from the backup")
    end)
    assert.matches("of septum orders has no running in%-sync replica", cluster:pulse("a", "backup", "claim").err)
    accept_loss()
    assert.equal(100, count())
  end)

  it("reports an incomplete restore point after a takeover (backup claim), "
    .. "until every shard is uploaded again", function()
    start { "a", "b", "c" }
    pulse(cluster, "a", "backup", "release")
    cluster:stop("c", "sigkill")
    cluster:start({ "c" }, { args = { "--store", store("other") } })
    helper.wait_until("the claim", 90, function()
      return cluster:pulse("a", "-e", [[assert(task.await(require("mycorrizal.core").store_claim, node.handle, nil))]])
        .status == 0
    end)
    helper.wait_until("an incomplete restore point", 30, function()
      local ran = helper.run { "backup", "verify", "--store", store() }
      return ran.status ~= 0 and ran.err:find("of septum orders had not been uploaded yet")
    end)
    lose_c()
    helper.wait_until("the rejection", 30, function()
      return cluster:pulse("a", "hypha", "accept-loss", "orders", "--all-lost").err:find("not been uploaded yet")
    end)
    for _, name in ipairs { "a", "b" } do cluster:stop(name) end
    local copy = helper.run { "restore", "--store", store(), "--at", "0s", "--to", store("copy") }
    assert.matches("the restore point is incomplete", copy.err)
    helper.remove(cluster.nodes.a.data)
    cluster:spawn("a", { expect = 1 })
    helper.wait_until("a failing load", 60, function()
      return cluster:log("a"):find("the restore point is incomplete")
    end)
  end)

  it("has only incomplete restore points after it is added to a cluster, until all shards are uploaded", function()
    local names = { "a", "b", "c" }
    cluster = cluster_module.new(names, { expect = #names })
    cluster:start(names)
    pulse(cluster, "a", "septum", "create", "orders", "--kind", "durable", "--replicas", "0", "--hyphae", "8")
    pulse(cluster, "a", "septum", "create", "empty", "--kind", "durable", "--hyphae", "2")
    matrix.wait_primary(cluster, "c", "orders")
    matrix.fill(cluster, "a", "orders", 100)
    for _, name in ipairs { "c", "b", "a" } do cluster:stop(name, "sigkill") end
    cluster.options.args = { "--store", store() }
    cluster:start { "a", "b" } -- Node c is down, so its shards cannot be uploaded.
    local point = helper.wait_until("a restore point", 60, function()
      return helper.run { "backup", "list", "--store", store() }.out:match("\n(%d[^\n]+)")
    end)
    for _, ran in ipairs {
      helper.run { "backup", "verify", "--store", store(), "--at", "0s" },
      helper.run { "restore", "--store", store(), "--at", "0s", "--to", store("copy") },
      (cluster:pulse("a", "restore", "--septum", "orders", "--at", "0s", "--as", "partial")),
    } do
      assert.not_equal(0, ran.status)
      assert.matches("the restore point is incomplete", ran.err)
    end
    assert.matches("incomplete$", point)

    cluster:start { "c" }
    helper.wait_until("a complete restore point", 90, function()
      return helper.run { "backup", "verify", "--store", store() }.status == 0
    end)
  end)

  it("has no incomplete restore point if the cluster has used it from the start", function()
    start { "a" }
    local list = helper.run { "backup", "list", "--all", "--store", store() }
    assert.equal(0, list.status)
    assert.not_matches("incomplete", list.out)
  end)

  it("cannot be taken over at a new location (pulse backup claim) until the old stream segments are "
    .. "copied there", function()
    start { "a" }
    pulse(cluster, "a", "-e", [[
      local stream = assert(cytoplasm:stream("events", { memory = "64KiB", replicas = 0 }))
      for _ = 1, 200 do assert(stream:publish("events", ("x"):rep(1000))) end
      while stream:info()[1].segments < 2 do task.sleep("50ms") end]])
    pulse(cluster, "a", "backup", "release")
    cluster:stop("a")
    cluster:start({ "a" }, { args = { "--store", store("new") } })
    local claim = cluster:pulse("a", "backup", "claim")
    assert.not_equal(0, claim.status)
    assert.matches("Copy any missing objects under t/.*missing: .*t/", claim.err)
    assert(os.execute(("cp -r %s/store/t %s/new/"):format(cluster.folder, cluster.folder)))
    assert.matches(" 0 damaged", pulse(cluster, "a", "backup", "verify"))
  end)

  it("restores lost shards once the operator accepts the loss, "
    .. "and pulse doctor reports a shard whose objects are unreadable", function()
    start { "a", "b", "c" }
    local uploads = ("%s/store/d/%s"):format(cluster.folder, cluster.nodes.c.id)
    lose_c()
    assert(os.rename(uploads, cluster.folder .. "/hidden"))
    -- Replace each object with a directory, so that reading it fails.
    for _, name in ipairs(helper.files_below(cluster.folder .. "/hidden")) do
      assert(os.execute(("mkdir -p %s/%s"):format(uploads, name)))
    end
    assert.matches("from the backup", accept_loss())
    local finding = helper.wait_until("doctor", 30, function() return has_finding("store_load_failing") end)
    assert.not_matches("accept%-loss", finding.advice)
    helper.remove(uploads)
    helper.wait_until("advice for a missing object", 30, function()
      return (has_finding "store_load_failing" or finding).advice:find "restore the missing object.*accept%-loss"
    end)
    assert(os.rename(cluster.folder .. "/hidden", uploads))
    assert.equal(100, count())
  end)

  it("restores an unreachable node's shards (accept-loss) without --yes only if the septum uploads every write "
    .. "(level=object)", function()
    start { "a", "b", "c" }
    pulse(cluster, "a", "septum", "create", "carts", "--replicas", "0", "--hyphae", "8")
    matrix.wait_primary(cluster, "c", "carts")
    matrix.fill(cluster, "a", "carts", 100)
    pulse(cluster, "a", "backup", "now")
    cluster:stop("c", "sigkill")
    accept_loss()
    assert.equal(100, count())
    assert.matches("%-%-yes", cluster:pulse("a", "hypha", "accept-loss", "carts", "--all-lost").err)
  end)

  it("is ignored by `pulse hypha accept-loss --without-store`, "
    .. "so a shard whose backup is missing restarts empty", function()
    start { "a", "b", "c" }
    lose_c()
    helper.remove(("%s/store/d/%s"):format(cluster.folder, cluster.nodes.c.id))
    accept_loss()
    assert.matches(", empty", accept_loss("--without-store"))
    assert.is_true(count() < 100)
    matrix.fill(cluster, "a", "orders", 100)
    assert.equal(100, count())
  end)
end)
