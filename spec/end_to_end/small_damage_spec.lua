-- Corrupts or deletes single files in a node's data directory, and downgrades a node after its new features have been
-- activated.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"
local releases <const> = require "spec.support.releases"

describe("a single node", function()
  local cluster, data

  local function pulse(...) return (matrix.pulse(cluster, "a", ...):gsub("\n$", "")) end

  local function start() cluster:start({ "a" }, { expect = 1, args = { "--no-rejoin" } }) end

  local function store(septum)
    pulse("septum", "create", septum, "--shards", "2")
    pulse("put", septum, "k", septum)
  end

  --- Starts the node, checks that it exits with an error, and returns its log.
  local function refusal(options)
    assert(os.remove(cluster.nodes.a.log))
    cluster:spawn("a", options or { expect = 1, args = { "--no-rejoin" } })
    assert.is_not.equal(0, cluster:wait_end "a")
    return cluster:log "a"
  end

  local function files_in(directory, pattern)
    local paths <const> = {}
    for _, name in ipairs(helper.files_below(directory)) do
      if ("/" .. name):find(pattern) then paths[#paths + 1] = directory .. "/" .. name end
    end
    return paths
  end

  before_each(function()
    cluster = cluster_module.new { "a" }
    data = cluster.nodes.a.data
  end)

  after_each(function() cluster:close() end)

  it("retains its ID and its data if any one metadata file is corrupt or missing", function()
    start()
    store "orders"
    local id <const> = cluster.nodes.a.id
    for _, pattern in ipairs { "/node$", "/pledge$", "/cluster$", "/progress$", "/meta$", "/snapshot", "/inventory" } do
      for _, is_deleted in ipairs { false, true } do
        cluster:stop "a"
        local path <const> = files_in(data, pattern)[1] or error(pattern .. " does not exist")
        assert(is_deleted and os.remove(path) or helper.write(path, "garbage"))
        start()
        assert.same({ id, "orders" }, { cluster.nodes.a.id, pulse("get", "orders", "k") }, path)
      end
    end
  end)

  it("starts despite a corrupt Raft log entry if a snapshot already covers that entry", function()
    local log <const> = data .. "/consensus/log-0000000000000001"
    start()
    store "orders"
    cluster:stop "a"
    local bytes <const> = helper.read(log)
    helper.write(log, bytes:sub(1, 146) .. string.char(bytes:byte(147) ~ 1) .. bytes:sub(148))
    for _ = 1, 2 do
      start()
      assert.equal("orders", pulse("get", "orders", "k"))
      cluster:stop "a"
    end
    assert.matches("ignoring corrupted entries", cluster:log "a")
  end)

  it("does not start with a truncated Raft log, and reuses no septum ID after mycorrizal recover", function()
    local log <const> = data .. "/consensus/log-0000000000000001"
    start()
    store "orders"
    local old_log <const> = helper.read(log)
    store "salaries"
    cluster:stop "a"
    helper.write(log, old_log)
    assert.matches("the log is truncated", refusal())
    assert.matches("damaged log", helper.run({ "recover", "--data", data, "--dry-run" }).out)
    local unconfirmed <const> = helper.run { "recover", "--data", data, "--json" }
    assert.equal(1, unconfirmed.status)
    assert.matches('"lost_records":true.*pass %-%-yes', unconfirmed.out)
    assert.matches("the log is truncated", refusal())
    assert.equal(0, helper.run({ "recover", "--data", data, "--yes" }).status)
    start()
    pulse("septum", "create", "public", "--shards", "2")
    assert.same({ "orders", "" }, { pulse("get", "orders", "k"), pulse("scan", "public") })
  end)

  it("is unchanged by recover --dry-run, and can be recovered without its Raft snapshot and term file", function()
    start()
    store "orders"
    cluster:stop "a"
    local snapshot <const>, meta <const> = files_in(data, "/snapshot")[1], data .. "/consensus/meta"
    helper.write(snapshot, "garbage")
    helper.write(meta, "garbage")
    assert.equal(0, helper.run({ "recover", "--data", data, "--dry-run" }).status)
    assert.same({ "garbage", "garbage" }, { helper.read(snapshot), (helper.read(meta)) })
    assert(os.remove(meta))
    assert.equal(0, helper.run({ "recover", "--data", data }).status)
    start()
    assert.equal("orders", pulse("get", "orders", "k"))
  end)

  it("does not start if its Raft files are missing or older than its data journal", function()
    local copies <const> = {}
    start()
    cluster:stop "a"
    for _, path in ipairs(files_in(data, "/consensus/")) do copies[path] = helper.read(path) end
    start()
    store "salaries"
    cluster:stop "a"
    for _, path in ipairs(files_in(data, "/consensus/")) do assert(os.remove(path)) end
    assert.matches("the consensus log is missing", refusal())
    for path, content in pairs(copies) do helper.write(path, content) end
    for _ = 1, 2 do assert.matches("the journal has data of a septum", refusal()) end
  end)

  it("refuses a downgrade to the previous release after new features are activated, "
    .. "without reporting corruption", function()
    cluster:start({ "a" }, { expect = 1, program = releases.previous().program })
    cluster:stop "a"
    start()
    pulse("features", "activate")
    store "orders"
    cluster:stop "a"
    assert.matches("features that this node lacks", refusal(releases.previous()))
    assert.is_nil(cluster:log("a"):find "corrupt")
    start()
    assert.equal("orders", pulse("get", "orders", "k"))
  end)
end)

describe("a node in a multi-node cluster", function()
  it("does not start if its ID file is missing, because its directory may be a copy of another node's", function()
    local cluster <const> = cluster_module.new({ "a", "b", "c" }, { expect = 3 })
    finally(function() cluster:close() end)
    cluster:start { "a", "b", "c" }
    cluster:stop "c"
    local path <const> = cluster.nodes.c.data .. "/node"
    local id <const> = cluster.nodes.c.id
    assert(os.remove(path))
    for _ = 1, 2 do
      cluster:spawn "c"
      assert.equal(1, cluster:wait_end "c")
    end
    assert.matches("the file 'node' is missing, so.*create an empty file", cluster:log "c")
    helper.write(path, "")
    cluster:start { "c" }
    assert.equal(id, cluster.nodes.c.id)
  end)

  it("cannot be downgraded to the previous release, even if it has no Raft log", function()
    local names <const> = { "a", "b", "c", "d", "e", "f", "g", "h" }
    local cluster <const> = cluster_module.new(names, { expect = 3 })
    finally(function() cluster:close() end)
    cluster:start(names)
    local outsider <const> = helper.wait_until("a node without a Raft log", 30, function()
      local found <const> = {}
      for _, name in ipairs(names) do
        local files <const> = table.concat(helper.files_below(cluster.nodes[name].data .. "/consensus"), " ")
        found[#found + 1] = not files:find "log%-" and name or nil
      end
      return #found == 1 and found[1]
    end)
    matrix.pulse(cluster, outsider, "septum", "create", "orders")
    matrix.pulse(cluster, outsider, "-e", [[for i = 1, 200 do -- The receipt of a take has a new format.
      assert(mycel.orders:put("k" .. i, ("v"):rep(200)) and mycel.orders:take("k" .. i))
    end]])
    cluster:stop(outsider, "sigkill")
    assert(os.remove(cluster.nodes[outsider].log))
    cluster:spawn(outsider, releases.previous())
    assert.equal(1, cluster:wait_end(outsider))
    assert.matches("upgrade this node", cluster:log(outsider))
    assert.is_nil(cluster:log(outsider):find "corrupt")
    cluster:start { outsider }
  end)
end)
