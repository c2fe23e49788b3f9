-- A cluster must never continue from a state that is older than its backup. Would catch: a data directory that was
-- rolled back, a store that has lost its manifests, and a backup that one unreadable object makes impossible to
-- restore.

local cluster_module = require "spec.support.cluster"
local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"
local s3_module = require "spec.support.s3"

local pulse = matrix.pulse

local OLDER <const> = "data directory is older than the cluster's backup"

describe("a cluster with a backup", function()
  local cluster

  local function shell(command) assert(os.execute(("cd %s && %s"):format(cluster.folder, command))) end
  local function store() return ("file:%s/store"):format(cluster.folder) end

  local function start(names, url)
    cluster = cluster_module.new(names, { expect = #names })
    cluster.options.args = { "--store", url or store() }
    cluster:start(names)
    pulse(cluster, "a", "septum", "create", "orders", "--level", "object", "--hyphae", "8",
      "--replicas", #names > 1 and "2" or "0")
    matrix.fill(cluster, "a", "orders", 10)
  end

  local function count(septum)
    return helper.wait_until("shards", 30, function()
      return tonumber(cluster:pulse("a", "count", septum or "orders").out)
    end)
  end

  local function each(action)
    for _, name in ipairs(cluster.names) do action(name, cluster.nodes[name]) end
  end

  local function kill_all()
    each(function(name, node) if not node.process.status then cluster:stop(name, "sigkill") end end)
  end

  local function snapshot() each(function(name, node) shell(("cp -a %s %s.old"):format(node.data, name)) end) end
  local function wipe() each(function(_, node) helper.remove(node.data) end) end

  local function roll_back()
    wipe()
    each(function(name, node) shell(("mv %s.old %s"):format(name, node.data)) end)
  end

  local function refuses_to_run()
    cluster:spawn("a")
    assert.not_equal(0, cluster:wait_end("a"))
    assert.matches(OLDER, cluster:log("a"), 1, true)
  end

  -- Restores explicitly, because nodes that start empty would first wait for the killed cluster's heartbeat to expire.
  local function restore()
    wipe()
    local ran = helper.run { "restore", "--at", "0s", "--force", table.unpack(cluster.options.args) }
    assert.equal(0, ran.status, ran.err)
    cluster:start(cluster.names)
  end

  local function not_ready(pattern, name)
    return helper.wait_until("the reason", 30, function()
      local reason = cluster:pulse(name or "a", "status", "--json").out:match '"not_ready":"([^"]*)"'
      return reason and reason:find(pattern) and reason
    end)
  end

  local function corrupt_last(pattern)
    shell(("printf XXXX | dd of=$(ls %s | tail -1) bs=1 seek=30 conv=notrunc status=none"):format(pattern))
  end

  after_each(function() cluster:close() end)

  it("fails at every start if its data directory was replaced by a copy that is older than the backup", function()
    start { "a" }
    snapshot()
    matrix.fill(cluster, "a", "orders", 20)
    kill_all()
    roll_back()
    for _ = 1, 3 do refuses_to_run() end
    wipe()
    cluster:spawn("a")
    assert.equal(20, count())
  end)

  it("fails to start from data directories copied before its last restart, and leaves the backup intact", function()
    start { "a", "b", "c" }
    kill_all()
    snapshot()
    cluster:start(cluster.names)
    matrix.fill(cluster, "a", "orders", 20)
    kill_all()
    roll_back()
    each(function(name) cluster:spawn(name) end)
    helper.wait_until("a node to fail", 30, function()
      return (cluster:log("a") .. cluster:log("b") .. cluster:log("c")):find(OLDER, 1, true)
    end)
    kill_all()
    restore()
    assert.equal(20, count())
  end)

  it("fails to start from a data directory that was copied before the newest septum was created", function()
    start { "a" }
    snapshot()
    pulse(cluster, "a", "septum", "create", "later", "--level", "object", "--replicas", "0", "--hyphae", "1")
    matrix.fill(cluster, "a", "later", 5)
    kill_all()
    roll_back()
    refuses_to_run()
    restore()
    assert.equal(5, count("later"))
  end)

  for what, raise_incarnation in pairs {
    ["pulse backup claim"] = function() pulse(cluster, "a", "backup", "claim") end,
    ["mycorrizal recover"] = function()
      cluster:stop("a")
      assert.equal(0, helper.run({ "recover", "--data", cluster.nodes.a.data }).status)
      cluster:start { "a" }
    end,
  } do
    it("fails to start from a data directory that was copied before " .. what, function()
      start { "a" }
      snapshot()
      raise_incarnation()
      matrix.fill(cluster, "a", "orders", 20)
      kill_all()
      roll_back()
      for _ = 1, 2 do refuses_to_run() end
      restore()
      assert.equal(20, count())
    end)
  end

  it("admits a node that was down during pulse backup claim", function()
    start { "a", "b", "c" }
    cluster:stop("c", "sigkill")
    helper.wait_until("the claim", 30, function() return cluster:pulse("a", "backup", "claim").status == 0 end)
    cluster:start { "c" }
    cluster:stop("b")
    matrix.fill(cluster, "c", "orders", 20)
    assert.not_matches(OLDER, cluster:log("c"), 1, true)
  end)

  it("runs on an outdated data directory while the object store is unreachable, "
    .. "and exits once the store is back", function()
    if s3_module.why_not() then return pending(s3_module.why_not()) end
    local s3 = s3_module.start()
    finally(function() s3:stop() end)
    start({ "a" }, s3:url("rollback") .. "&attempts=1")
    cluster:stop("a")
    snapshot()
    cluster:start { "a" }
    matrix.fill(cluster, "a", "orders", 20)
    cluster:stop("a")
    roll_back()
    s3.fault = function() return "lost" end
    cluster:start { "a" }
    assert.equal(10, count())
    s3.fault = function() end
    assert.not_equal(0, cluster:wait_end("a"))
    assert.matches(OLDER, cluster:log("a"), 1, true)
    restore()
    assert.equal(20, count())
  end)

  it("detects an outdated data directory although the store denies the first reads of the manifest", function()
    if s3_module.why_not() then return pending(s3_module.why_not()) end
    local s3 = s3_module.start()
    finally(function() s3:stop() end)
    start({ "a" }, s3:url("denied") .. "&attempts=1")
    snapshot()
    matrix.fill(cluster, "a", "orders", 20)
    kill_all()
    roll_back()
    s3.fault = function(head) return (s3.counts.denied or 0) < 3 and head:find "^GET [^ ?]*/m/" and "denied" end
    refuses_to_run()
    assert.equal(3, s3.counts.denied)
  end)

  it("can be forced to continue from an outdated data directory, without overwriting existing objects", function()
    local function archive(letter)
      local script = 'for _ = 1, 8 do assert(cytoplasm:stream("log"):publish("log.x", ("%s"):rep(30000))) end'
      pulse(cluster, "a", "-e", script:format(letter))
      helper.wait_until("a segment", 30, function()
        return os.execute(("grep -rqs %s %s/store/t"):format(letter:rep(20), cluster.folder))
      end)
    end
    start { "a" }
    pulse(cluster, "a", "stream", "create", "log", "--memory", "64KiB", "--replicas", "0")
    cluster:stop("a")
    snapshot()
    cluster:start { "a" }
    matrix.fill(cluster, "a", "orders", 20)
    archive "A"
    cluster:stop("a")
    shell("find store/d store/t -type f | xargs cksum >before")
    roll_back()
    assert.equal(0, helper.run({ "restore", "--at", "0s", "--force", "--store", store() }).status)
    cluster:start { "a" }
    pulse(cluster, "a", "backup", "claim")
    archive "B"
    assert.equal(10, count())
    assert.matches(" 0 damaged", pulse(cluster, "a", "backup", "verify"))
    shell("cut -d' ' -f3 before | xargs cksum | cmp before")
  end)

  it("does not start empty if its disks are lost and the backup's manifests are missing", function()
    start { "a" }
    cluster:stop("a")
    wipe()
    shell("mv store/m manifests")
    cluster:spawn("a")
    not_ready "manifests %(.-m/%) are missing"
    shell("mv manifests store/m")
    assert.equal(10, count())
  end)

  it("is restored to an older state only with restore --force if the newest manifests are missing", function()
    start { "a" }
    shell("cp -a store/m older")
    matrix.fill(cluster, "a", "orders", 20)
    cluster:stop("a")
    wipe()
    shell("rm -r store/m && mv older store/m")
    cluster:spawn("a")
    not_ready "newest manifests %(objects under m/%) are missing"
    assert.equal(0, helper.run({ "restore", "--at", "0s", "--force", "--store", store() }).status)
    assert.equal(10, count())
  end)

  it("rejects a voting node that starts from an old copy of its data directory, "
    .. "instead of letting the node hang", function()
    start { "a", "b", "c" }
    cluster:stop("c", "sigkill")
    shell(("cp -a %s c.old"):format(cluster.nodes.c.data))
    cluster:start { "c" }
    pulse(cluster, "c", "septum", "create", "later", "--hyphae", "1")
    cluster:stop("c", "sigkill")
    helper.remove(cluster.nodes.c.data)
    shell("mv c.old " .. cluster.nodes.c.data)
    cluster:spawn("c")
    assert.not_equal(0, cluster:wait_end("c"))
    assert.matches("EDENIED", cluster:log("c"))
    assert.equal(10, count())
    cluster:start { "c" }
    assert.equal(10, tonumber(pulse(cluster, "c", "count", "orders")))
  end)

  it("rejects requests with an explanation while missing manifests prevent its restore", function()
    start { "a" }
    cluster:stop("a")
    wipe()
    shell("mv store/m manifests")
    cluster:spawn("a", { args = { "--store", store(), "--timeout", "1s" } })
    not_ready "manifests %(.-m/%) are missing"
    for _, words in ipairs {
      { "get", "orders", "k1" }, { "septum", "create", "early" }, { "septum", "orders" },
      { "septum", "delete", "orders", "--yes" }, { "stream", "create", "log" }, { "why", "orders", "k1" },
      { "hypha", "accept-loss", "orders", "--all-lost" }, { "policy", "apply", "placement/weighted" },
      { "-e", "assert(nodosum:sync())" }, { "backup", "now" }, { "lock", "x", "--", "true" },
    } do
      local ran <const> = cluster:pulse("a", table.unpack(words))
      assert.not_equal(0, ran.status, words[1])
      assert.matches("manifests %(.-m/%) are missing", ran.err)
    end
    -- The node must not mistake the reappearing manifests for writes by another running cluster.
    shell("mv manifests store/m")
    cluster:wait_ready("a")
    assert.equal(10, count())
    assert.not_matches("early", pulse(cluster, "a", "septa"))
  end)

  it("starts empty from a store that has neither manifests nor data", function()
    start { "a" }
    cluster:stop("a")
    wipe()
    shell("rm -r store/m store/d")
    cluster:start { "a" }
  end)

  it("reports an error on every node if --cluster differs from the cluster name in the backup", function()
    start { "a", "b", "c" }
    kill_all()
    wipe()
    assert.equal(0, helper.run({ "restore", "--at", "0s", "--force", "--store", store() }).status)
    cluster.options.cluster = "other"
    each(function(name) cluster:spawn(name) end)
    each(function(name) assert.matches("--cluster", not_ready("another name", name), 1, true) end)
  end)

  it("reports a corrupt newest manifest, and is restored from an earlier one", function()
    start { "a" }
    pulse(cluster, "a", "backup", "now")
    cluster:stop("a")
    wipe()
    corrupt_last("store/m/*/*")
    cluster:spawn("a")
    not_ready "mycorrizal restore %-%-at"
    assert.equal(0, helper.run({ "restore", "--at", "0s", "--force", "--store", store() }).status)
    assert.equal(10, count())
  end)

  it("is restored even if the store's ownership record is corrupt", function()
    start { "a" }
    cluster:stop("a")
    wipe()
    corrupt_last("store/cluster/[0-9]*")
    cluster:start { "a" }
    assert.equal(10, count())
    cluster:stop("a")
    corrupt_last("store/cluster/[0-9]*")
    restore()
    assert.equal(10, count())
  end)

  it("is restored with only the new encryption key after a key rotation and a full backup", function()
    cluster = cluster_module.new({ "a" }, { expect = 1 })
    local old, new = helper.run({ "keygen" }).out, helper.run({ "keygen" }).out
    local function start_with(keys)
      cluster.options.args = { "--store", store(), "--store-key", helper.write(cluster.folder .. "/keys", keys) }
      shell("chmod 600 keys")
      cluster:start { "a" }
    end
    start_with(old)
    pulse(cluster, "a", "septum", "create", "orders", "--level", "object", "--replicas", "0", "--hyphae", "2")
    matrix.fill(cluster, "a", "orders", 10)
    cluster:stop("a")
    start_with(new .. old)
    pulse(cluster, "a", "backup", "now")
    cluster:stop("a")
    start_with(new)
    pulse(cluster, "a", "backup", "now", "--full")
    cluster:stop("a")
    wipe()
    start_with(new)
    assert.equal(10, count())
  end)
end)
