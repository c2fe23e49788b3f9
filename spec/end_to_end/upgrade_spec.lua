-- A rolling upgrade: three nodes of the version before, stopped and started anew with this one, one after the other,
-- while a client writes. It would catch a command or a message that the older version does not understand, a feature
-- that becomes active too early, and a node of the older version that joins afterwards without being told why it can't.
--
-- `mycorrizal-previous` is this build with all features masked; SPEC_PREVIOUS names another program, such as one
-- that was built from an older commit. SPEC_RELEASE_0_3 names the program of that release, which the last tests
-- otherwise imitate.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local PREVIOUS <const> = os.getenv("SPEC_PREVIOUS") or helper.build .. "/bin/mycorrizal-previous"
local NO_HOLD <const> = { "--feature-hold", "0s" }

describe("a rolling upgrade", function()
  local cluster, written, writer

  -- Writes on and on by whichever node is there; what was acknowledged is kept in `written`.
  local function write_on()
    local at = 0
    while true do
      at = at + 1
      local key = "k" .. at
      for _, name in ipairs({ "a", "b", "c" }) do
        if not cluster.nodes[name].away and cluster:pulse(name, "put", "orders", key, "v" .. at).status == 0 then
          written[key] = "v" .. at
          break
        end
      end
    end
  end

  local function active(name)
    for _, feature in ipairs(cluster:ask(name, "features") or {}) do
      if feature.feature == "features" then return feature.active, feature.lacking end
    end
  end

  before_each(function()
    written = {}
    cluster = cluster_module.new({ "a", "b", "c", "d" }, { expect = 3 })
    cluster:start({ "a", "b", "c" }, { program = PREVIOUS })
    assert.equal(0, cluster:pulse("a", "septum", "create", "orders", "--replicas", "1", "--kind", "durable").status)
    writer = task.start(write_on)
  end)

  after_each(function()
    writer:cancel()
    cluster:close()
  end)

  local function upgrade(name)
    cluster.nodes[name].away = true
    cluster:stop(name)
    cluster:start({ name }, { args = NO_HOLD })
    cluster.nodes[name].away = nil
  end

  it("loses no write, and switches features on after the last node", function()
    upgrade("a")
    local is_active, lacking = active("a")
    assert.is_false(is_active)
    table.sort(lacking)
    assert.same({ "b", "c" }, lacking)
    upgrade("b")
    assert.is_false((active("a")))
    assert.equal(0, cluster:pulse("b", "scan", "orders", "k").status)
    assert.matches("older version", cluster:pulse("b", "scan", "orders", "--sorted").err)
    upgrade("c")
    helper.wait_until("the feature to be active", 30, function() return active("a") and active("c") end)

    helper.wait_until("some more writes", 30, function() return written.k20 end)
    writer:cancel()
    local count, found = 0, {}
    for line in cluster:pulse("b", "scan", "orders").out:gmatch("[^\n]+") do
      local key, value = line:match("^(%S+)%s+(.+)$")
      found[key] = value
    end
    for key, value in pairs(written) do
      count = count + 1
      assert.equal(value, found[key])
    end
    assert.is_true(count >= 20)

    -- the older version can't join any more, and is told what to do
    cluster:spawn("d", { program = PREVIOUS })
    if os.getenv("SPEC_PREVIOUS") then -- it may be too old to be told anything: the cluster says it
      helper.wait_until("the refusal", 30, function()
        return (cluster:log("a") .. cluster:log("b") .. cluster:log("c")):find("rejected a .-command for")
      end)
    else
      assert.not_equal(0, cluster:wait_end("d"))
      assert.is_truthy(cluster:log("d"):find("start it with the cluster's version", 1, true))
    end
  end)

  it("lets write-behind begin after the last node, and tell all that comes then", function()
    local told_path = cluster.folder .. "/told"
    local function begin(name) -- each node is ready to do it: one of them does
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
    helper.wait_until("it to begin", 20, function()
      return cluster:pulse("a", "get", "write-behind", "orders.other").status == 0
    end)
    written = {}
    helper.wait_until("the write in flight", 30, function() return next(written) end)
    written = {} -- what came before is in no batch
    helper.wait_until("some writes", 30, function() return next(written) end)
    writer:cancel()
    helper.wait_until("the other system to know all", 30, function()
      local told, file <close> = {}, io.open(told_path)
      if not file then return false end
      for line in file:lines() do told[line:match("^%S+")] = line:match("%S+$") end
      for key, value in pairs(written) do
        if told[key] ~= value then return false end
      end
      return true
    end)
  end)

  it("goes on without a dead node of the older version, once an operator removed it", function()
    cluster.nodes.c.away = true
    cluster:stop("c", "sigkill")
    upgrade("a")
    upgrade("b")
    assert.is_false(active("a"))
    local removed
    helper.wait_until("c is removed", 20, function()
      local leader = cluster:ask("a", "status").leader
      if leader ~= "a" and leader ~= "b" then return false end
      local other = cluster:pulse(leader == "a" and "b" or "a", "remove", "c")
      assert.is_truthy(other.status ~= 0 and other.err:find("remove:", 1, true), other.err)
      removed = cluster:pulse(leader, "remove", "c")
      return removed.status == 0
    end)
    helper.wait_until("features", 20, function() return active("a") and active("b") end)
  end)
end)

describe("a rolling upgrade to features above 63", function()
  local cluster

  -- Returns the options for a node that has features 0 to 62, and these.
  local function with_features(numbers)
    local environment <const> = { "SPEC_FEATURES=" .. numbers }
    for name, value in pairs(uv.os_environ()) do environment[#environment + 1] = name .. "=" .. value end
    return { program = helper.build .. "/bin/mycorrizal-previous", environment = environment, args = NO_HOLD }
  end

  local function restart(name, options)
    cluster:stop(name)
    cluster:start({ name }, options)
  end

  local function feature(name, bit)
    for _, row in ipairs(cluster:ask(name, "features") or {}) do
      if row.bit == bit then return row end
    end
    return {}
  end

  before_each(function() cluster = cluster_module.new({ "a", "b", "c", "d" }, { expect = 3 }) end)
  after_each(function() cluster:close() end)

  it("activates those that all members have, and then rejects a node without them", function()
    local oldest <const> = os.getenv "SPEC_RELEASE_0_3"
    cluster:start({ "a", "b", "c" }, oldest and { program = oldest } or with_features "")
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

  it("lets doctor explain what delays them", function()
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

  it("rejects an invalid length of the hold", function()
    cluster:spawn("a", { args = { "--feature-hold", "soon" } })
    assert.not_equal(0, cluster:wait_end("a"))
    assert.matches("invalid feature_hold 'soon'", cluster:log("a"))
  end)

  it("stops release 0.3.0 on a directory in which they are active", function()
    local oldest <const> = os.getenv "SPEC_RELEASE_0_3"
    cluster:start({ "a" }, { expect = 1 })
    helper.wait_until("feature 63", 30, function() return feature("a", 63).active end)
    cluster:stop("a")
    local options <const> = oldest and { program = oldest } or with_features ""
    options.expect = 1
    cluster:spawn("a", options)
    assert.not_equal(0, cluster:wait_end("a"))
    assert.matches("from a newer version", cluster:log("a"))
  end)
end)
