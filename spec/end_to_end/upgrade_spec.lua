-- Upgrades three nodes one at a time, while a client writes. Would catch a command or a message that the older release
-- does not understand, a feature that becomes active too early, and an older node that is rejected afterwards without
-- an explanation. rollback_spec.lua tests the period before the new features are activated.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local releases <const> = require "spec.support.releases"
local task <const> = require "mycorrizal.task"

local NO_HOLD <const> = { "--feature-hold", "0s" }

local cluster, written, writer

local function feature(name, bit)
  for _, row in ipairs(cluster:ask(name, "features") or {}) do
    if row.bit == bit then return row end
  end
  return {}
end

-- Writes through any running node, and records the acknowledged writes in `written`.
local function write_continuously()
  for n = 1, math.huge do
    for _, name in ipairs({ "a", "b", "c" }) do
      if not cluster.nodes[name].away and cluster:pulse(name, "put", "orders", "k" .. n, "v" .. n).status == 0 then
        written["k" .. n] = "v" .. n
        break
      end
    end
  end
end

local function start_with_writer(release)
  written = {}
  cluster:start({ "a", "b", "c" }, release)
  assert.equal(0, cluster:pulse("a", "septum", "create", "orders", "--replicas", "1", "--kind", "durable").status)
  writer = task.start(write_continuously)
end

local function upgrade(name)
  cluster.nodes[name].away = true
  cluster:stop(name)
  cluster:start({ name }, releases.upgraded(NO_HOLD))
  cluster.nodes[name].away = nil
end

local function is_upgraded(name) return feature(name, releases.NEW_FEATURE).active end

-- An old node detects that it is outdated from the Raft log or from a snapshot, so either error message is valid.
local function assert_rejected(name, log_message)
  assert.not_equal(0, cluster:wait_end(name))
  local log <const> = cluster:log(name)
  assert.is_truthy(log:find(log_message, 1, true) or log:find "that this node lacks %b(): upgrade this node", log)
end

local function verify_writes()
  helper.wait_until("more writes", 30, function() return written.k20 end)
  writer:cancel()
  local found <const>, scan <const> = {}, cluster:pulse("b", "scan", "orders", "--all")
  assert.same({ 0, "" }, { scan.status, scan.err })
  for key, value in scan.out:gmatch "(%S+)%s+(%S+)\n" do found[key] = value end
  for key, value in pairs(written) do assert.equal(value, found[key]) end
end

before_each(function() cluster, writer = cluster_module.new({ "a", "b", "c", "d" }, { expect = 3 }), nil end)

after_each(function()
  if writer then writer:cancel() end
  cluster:close()
end)

describe("a rolling upgrade from the previous release", function()
  setup(releases.previous)

  it("loses no write, activates new features after the last node is upgraded, and then rejects old nodes", function()
    start_with_writer(releases.previous())
    upgrade "a"
    local lacking <const> = feature("a", releases.NEW_FEATURE).lacking
    table.sort(lacking)
    assert.same({ "b", "c" }, lacking)
    upgrade "b"
    assert.is_false(is_upgraded "a")
    upgrade "c"
    helper.wait_until("the new feature", 30, function() return is_upgraded "a" and is_upgraded "c" end)
    verify_writes()

    cluster:spawn("d", releases.previous())
    assert_rejected("d", "start it with the cluster's version")
  end)

  it("activates the new features once an operator has removed a dead node that was never upgraded", function()
    start_with_writer(releases.previous())
    cluster.nodes.c.away = true
    cluster:stop("c", "sigkill")
    upgrade "a"
    upgrade "b"
    assert.is_false(is_upgraded "a")
    helper.wait_until("the removal of c", 20, function() return cluster:pulse("a", "remove", "c").status == 0 end)
    helper.wait_until("the new feature", 20, function() return is_upgraded "a" and is_upgraded "b" end)
    verify_writes()
  end)

  it("leaves a data directory that the old release rejects once the new features are active", function()
    cluster.options.expect = 1
    cluster:start({ "a" }, releases.upgraded())
    helper.wait_until("the new feature", 30, function() return is_upgraded "a" end)
    cluster:stop "a"
    cluster:spawn("a", releases.previous())
    assert_rejected("a", releases.PREVIOUS == "0.3.0" and "from a newer version" or "is too old")
  end)
end)

describe("a rolling upgrade from a build that supports no feature flags", function()
  before_each(function() start_with_writer(releases.with_features { below = 0 }) end)

  it("rejects calls that need a new feature until the last node is upgraded", function()
    upgrade "a"
    upgrade "b"
    assert.equal(0, cluster:pulse("b", "scan", "orders", "k").status)
    assert.matches("older version", cluster:pulse("b", "scan", "orders", "--sorted").err)
    upgrade "c"
    helper.wait_until("the new feature", 30, function() return is_upgraded "b" end)
    assert.equal(0, cluster:pulse("b", "scan", "orders", "--sorted").status)
    verify_writes()
  end)

  it("starts a write-behind handler only after the last node is upgraded, "
    .. "and then passes every later write to the handler", function()
    local told_path = cluster.folder .. "/told"
    local function begin(name) -- every node registers the handler, but only one node runs it
      assert.equal(0, cluster:pulse(name, "-e", ([[
        local septum = assert(mycel:septum("orders"))
        local lasts = keep or assert -- earlier versions end nothing
        package.loaded.behind = lasts(septum:write_behind("other", function(batch)
          local file <close> = assert(io.open(%q, "a"))
          for _, event in ipairs(batch) do file:write(event.key, " ", event.value, "\n") end
        end, { every = "20ms" }))
      ]]):format(told_path)).status)
    end
    begin("a")
    for _, name in ipairs { "a", "b", "c" } do
      upgrade(name)
      begin(name)
    end
    helper.wait_until("write-behind to start", 20, function()
      return cluster:pulse("a", "get", "write-behind", "orders.other").status == 0
    end)
    written = {}
    helper.wait_until("the write in flight", 30, function() return next(written) end)
    written = {} -- earlier writes may predate the start of write-behind
    helper.wait_until("some writes", 30, function() return next(written) end)
    writer:cancel()
    helper.wait_until("write-behind to deliver all writes", 30, function()
      local told, file <close> = {}, io.open(told_path)
      if not file then return false end
      for line in file:lines() do told[line:match("^%S+")] = line:match("%S+$") end
      for key, value in pairs(written) do
        if told[key] ~= value then return false end
      end
      return true
    end)
  end)

  it("lets only the leader remove a dead node until the upgrade is complete", function()
    cluster.nodes.c.away = true
    cluster:stop("c", "sigkill")
    upgrade("a")
    upgrade("b")
    assert.is_false(is_upgraded "a")
    local removed
    helper.wait_until("the removal of c", 20, function()
      local leader = cluster:ask("a", "status").leader
      if leader ~= "a" and leader ~= "b" then return false end
      local other = cluster:pulse(leader == "a" and "b" or "a", "remove", "c")
      assert.is_truthy(other.status ~= 0 and other.err:find("remove:", 1, true), other.err)
      removed = cluster:pulse(leader, "remove", "c")
      return removed.status == 0
    end)
    helper.wait_until("features", 20, function() return is_upgraded "a" and is_upgraded "b" end)
  end)
end)

describe("a rolling upgrade that adds feature flags numbered above 63", function()
  -- Returns the options for a node that has the features of release 0.3.0, plus the features in `numbers`.
  local function with_features(numbers) return releases.with_features({ below = 63, added = numbers }, NO_HOLD) end

  local function restart(name, options)
    cluster:stop(name)
    cluster:start({ name }, options)
  end

  it("activates only the features that all members support, and then rejects a node without them", function()
    cluster:start({ "a", "b", "c" }, with_features "")
    assert.equal(0, cluster:pulse("a", "septum", "create", "orders", "--kind", "durable").status)
    assert.equal(0, cluster:pulse("a", "put", "orders", "first", "1").status)
    restart("a", with_features "200 254")
    restart("b", with_features "200")
    helper.wait_until("a to know the features of b", 30, function() return #feature("a", 200).lacking == 1 end)
    assert.same({ "c" }, feature("a", 63).lacking)
    assert.is_false(feature("a", 63).active)

    restart("c", with_features "200")
    helper.wait_until("feature 200", 30, function() return feature("a", 200).active and feature("c", 200).active end)
    assert.is_true(feature("c", 63).active)
    assert.is_false(feature("a", 254).active)
    assert.equal("1", cluster:pulse("c", "get", "orders", "first").out:match "%d")

    cluster:spawn("d", with_features "63")
    assert.not_equal(0, cluster:wait_end("d"))
    assert.matches("lacks %(?200", cluster:log("d"))
  end)

  it("makes pulse doctor report why the new features are not active yet", function()
    local function finding()
      for _, found in ipairs(json.decode(cluster:pulse("a", "doctor", "--json").out)) do
        if found.code == "features_held" then return found.level .. ": " .. found.finding end
      end
      return ""
    end
    local function await_finding(pattern)
      helper.wait_until(pattern, 30, function() return finding():find(pattern), finding() end)
    end
    cluster:start({ "a", "b", "c" }, with_features "")
    restart("a", { args = NO_HOLD })
    restart("b", { args = NO_HOLD })
    await_finding "^note: the features more_features, .* these nodes run an older version: c$"
    assert.matches("c runs an older version", cluster:pulse("a", "features", "activate", "--force").err)

    cluster:stop("c")
    await_finding "^warning: .* held for about 24h, because these nodes were stopped with an older version: c$"
    assert.same({ "c" }, feature("a", 63).lacking)
    assert.matches("c was stopped", cluster:pulse("a", "features", "activate").err)

    for _, name in ipairs { "a", "b" } do restart(name, { args = { "--feature-hold", "manual" } }) end
    await_finding "^note: .* held until you activate them, .* also held for about 24h, because"
    assert.equal(0, cluster:pulse("a", "features", "activate", "--force").status)
    assert.is_true(feature("a", 63).active)
    assert.equal("", finding())
  end)

  it("cannot start with an invalid --feature-hold duration", function()
    cluster:spawn("a", { args = { "--feature-hold", "soon" } })
    assert.not_equal(0, cluster:wait_end("a"))
    assert.matches("invalid feature_hold 'soon'", cluster:log("a"))
  end)
end)
