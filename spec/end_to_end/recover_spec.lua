-- A majority of the voters is lost permanently, with their disks. The survivor becomes a new cluster, fresh nodes join
-- it, and the acknowledged data on the survivor is intact. Would catch: a recovery that loses log entries, a recovery
-- that runs while a majority may be alive (the voters were replaced, or are partitioned), and a lost node that rejoins.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

-- A voters policy that retains the current voters, and adds no other node to the Raft group.
local VOTERS <const> = [[
return {
  kind = "voters", doc = "No stand-bys.",
  choose = function(world)
    local voters = {}
    for i, server in ipairs(world.current) do voters[i] = server.id end
    return { voters = voters, standbys = {} }
  end,
  examples = { { expect = { voters = { "a" }, standbys = {} }, given = { voters_max = 5, standbys_max = 2,
    members = { { id = "a", name = "a", labels = {} } }, current = { { id = "a", role = "voter" } } } } },
}
]]

describe("mycorrizal recover", function()
  local cluster

  before_each(function()
    cluster = cluster_module.new({ "a", "b", "c" }, { expect = 3 })
    cluster:start({ "a", "b", "c" })
  end)

  after_each(function() cluster:close() end)

  local function recover(name, ...)
    local argv = { helper.build .. "/bin/mycorrizal", "recover", "--data", cluster.nodes[name].data, ... }
    local process = helper.spawn(argv)
    local status = assert(task.deadline(15, function() return process:wait_end() end))
    return { status = status, out = process.out, err = process.err }
  end

  it("forms a new cluster from the surviving node, with all its data", function()
    assert.equal(0, cluster:pulse("a", "septum", "create", "orders", "--kind", "durable", "--replicas", "2",
      "--hyphae", "4").status)
    helper.wait_until("three replicas", 30, function()
      local all = true
      for _, hypha in ipairs(cluster:ask("a", "hyphae") or {}) do all = all and #hypha.in_sync == 3 end
      return all
    end)
    helper.wait_until("features", 30, function()
      for _, feature in ipairs(cluster:ask("a", "features")) do
        if not feature.active then return false end
      end
      return true
    end)
    for i = 1, 20 do
      assert.equal(0, cluster:pulse(i % 2 == 0 and "a" or "b", "put", "orders", "k" .. i, "v" .. i).status)
    end
    local epoch = cluster:ask("c", "leaders")[1].epoch

    local running = recover("c", "--lost", "a,b")
    assert.equal(1, running.status)
    cluster:stop("c", "sigkill")
    local alive = recover("c", "--lost", "a,b")
    assert.equal(1, alive.status)
    assert.is_truthy(alive.err:find("is still responding at", 1, true), alive.err)
    for _, name in ipairs({ "a", "b" }) do
      cluster:stop(name, "sigkill")
      os.rename(cluster.nodes[name].data, cluster.nodes[name].data .. ".old")
    end

    local unnamed = recover("c", "--lost", "a")
    assert.equal(1, unnamed.status)
    assert.is_truthy(unnamed.err:find("the voter 'b' is not listed in --lost", 1, true), unnamed.err)
    local dry = recover("c", "--dry-run")
    assert.matches("recover only one node", dry.err, 1, true)
    assert.equal(0, dry.status, dry.err)
    assert.is_truthy(dry.out:find("last log entry  term %d+ index %d+"))
    local told = json.decode(recover("c", "--lost", "a,b", "--dry-run", "--json").out)
    assert.is_true(told.last_index > 0 and #told.servers == 3)
    assert.is_false(told.recovered)
    assert.same({ { name = "orders", hyphae = 4, lost = 0 } }, told.septa)
    local done = recover("c", "--lost", "a,b")
    assert.equal(0, done.status, done.err)
    assert.matches("accept-loss`\n", done.out, 1, true)

    -- Recovery writes a Raft snapshot, which a second run of the command must be able to read.
    local again = json.decode(recover("c", "--dry-run", "--json").out)
    assert.same({ told.last_index + 1, 1, "orders" }, { again.last_index, #again.servers, again.septa[1].name })

    cluster:start({ "c" }, { expect = false })
    cluster:start({ "a", "b" }, { expect = false })
    for i = 1, 20 do
      local got = cluster:pulse("a", "get", "orders", "k" .. i)
      assert.equal("v" .. i, got.out, got.err)
    end
    assert.equal(0, cluster:pulse("b", "put", "orders", "new", "1").status)
    assert.is_true(cluster:ask("c", "leaders")[1].epoch >> 48 > epoch >> 48)

    -- A lost node that returns with its old directory exits, because it is no longer a member.
    cluster:stop("b", "sigkill")
    helper.remove(cluster.nodes.b.data)
    os.rename(cluster.nodes.b.data .. ".old", cluster.nodes.b.data)
    cluster:spawn("b", { expect = false })
    assert.not_equal(0, cluster:wait_end("b"))
    assert.is_truthy(cluster:log("b"):find("was permanently removed from the cluster", 1, true))
  end)

  --- Listens on an address as a node does, but never accepts a connection.
  local function listen(address)
    local host, port = address:match("^(.*):(%d+)$")
    local server = { handle = uv.new_tcp(), came = false, dialled = {} }
    assert(server.handle:bind(host, tonumber(port)))
    assert(server.handle:listen(1, function() server.came = true end))
    function server.dial()
      local client = uv.new_tcp()
      client:connect(host, tonumber(port), function() end)
      server.dialled[#server.dialled + 1] = client
    end
    function server.close()
      server.handle:close()
      for _, client in ipairs(server.dialled) do client:close() end
    end
    return server
  end

  --- Makes the listener drop connection attempts, like an unreachable host, by filling its accept backlog.
  local function silence(server)
    server.dial()
    helper.wait_until("the first connection", 30, function() return server.came end)
    for _ = 1, 8 do server.dial() end
  end

  local function reach(ended)
    local found = {}
    for _, member in ipairs(json.decode(ended.out).members) do found[member.name] = member.reach end
    return found
  end

  it("fails while any member still responds, and requires --yes if a connection to a member times out", function()
    local d = { name = "d", data = cluster.folder .. "/d.myco", log = cluster.folder .. "/d.log" }
    d.listen, d.socket = "127.0.0.1:0", d.data .. "/pulse.sock"
    cluster.nodes.d = d
    local policy = cluster:pulse("a", "policy", "apply", helper.write(cluster.folder .. "/voters.lua", VOTERS))
    assert.equal(0, policy.status, policy.err)
    cluster:start({ "d" }, { expect = false })
    -- After this commit, c's Raft log also contains d's join.
    assert.equal(0, cluster:pulse("c", "septum", "create", "orders").status)
    for _, name in ipairs({ "a", "b", "c" }) do cluster:stop(name, "sigkill") end

    -- Node d blocks the recovery, because it could have replaced a or b as a voter without c's knowledge.
    local served = recover("c", "--lost", "a,b", "--yes", "--json")
    assert.equal(1, served.status)
    assert.is_truthy(served.err:find("'d' is still responding at", 1, true), served.err)
    assert.equal(3, #json.decode(served.out).servers)
    assert.same({ a = "refused", b = "refused", c = "refused", d = "answers" }, reach(served))
    cluster:stop("d", "sigkill")

    local successor = listen(cluster.nodes.c.listen)
    local replaced = recover("c", "--lost", "a,b", "--yes")
    successor.close()
    assert.equal(1, replaced.status)
    assert.is_truthy(replaced.err:find("'c' is still responding at", 1, true), replaced.err)

    local cut_off <const> = listen(cluster.nodes.b.listen)
    silence(cut_off)
    local silent = recover("c", "--lost", "a,b", "--json")
    assert.equal(1, silent.status)
    assert.is_truthy(silent.err:find("'b' does not respond", 1, true) and silent.err:find("--yes", 1, true), silent.err)
    local told = json.decode(silent.out)
    assert.is_false(told.recovered)
    assert.is_truthy(silent.err:find(told.obstacle, 1, true))
    assert.same({ a = "refused", b = "silent", c = "refused", d = "refused" }, reach(silent))
    local done = recover("c", "--lost", "a,b", "--yes", "--json")
    cut_off.close()
    assert.equal(0, done.status, done.err)
    assert.is_true(json.decode(done.out).recovered)
  end)
end)
