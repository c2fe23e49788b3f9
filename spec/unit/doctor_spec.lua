-- Tests the diagnosis of `pulse doctor`. Catches a missed problem, a false alarm for a healthy cluster, and advice for
-- the wrong node.

local diagnosis = require "pulse.diagnosis"
local doctor = require "pulse.doctor"
local helper = require "spec.support.helper"

local NOW_MS <const> = 1800000000000

local function healthy()
  local nodes = {}
  for i, name in ipairs { "a", "b", "c" } do
    nodes[i] = {
      member = { name = name, id = "id-" .. name, state = "alive" }, clock_ms = NOW_MS + i, doubt_ms = 1,
      checkup = {
        status = { slow = false, lag_p99_ms = 1, version = "0.1.0" }, listen = "127.0.0.1:7946",
        metrics = {
          mycorrizal_lease_lost_total = 0, mycorrizal_certificate_expires_seconds = 0, mycorrizal_store_behind_ms = 0,
        },
        disk_free = 50 << 30, disk_total = 100 << 30, files_open = 30, files_max = 65536,
      },
    }
  end
  return {
    nodes = nodes, clock_ms = NOW_MS,
    voters = {
      leader = "a",
      servers = {
        { name = "a", id = "id-a", role = "voter" }, { name = "b", id = "id-b", role = "voter" },
        { name = "c", id = "id-c", role = "voter" },
      },
    },
    septa = { { name = "carts", replicas = 1 } },
    hyphae = { { septum = "carts", hypha = 0, primary = "a", in_sync = { "a", "b" } } },
  }
end

local CASES <const> = {
  ["the node is dead"] = function(facts) facts.nodes[2].member.state, facts.nodes[2].checkup = "dead", nil end,
  ["the node's clock is 3s ahead of the other nodes"] = function(facts) facts.nodes[2].clock_ms = NOW_MS + 3000 end,
  ["the node's event loop lags by 90 ms (p99), so it leaves leader roles to any other node"] = function(facts)
    facts.nodes[2].checkup.status = { slow = true, lag_p99_ms = 90, version = "0.1.0" }
  end,
  ["the node has lost its lease 3 times since it started"] = function(facts)
    facts.nodes[2].checkup.metrics.mycorrizal_lease_lost_total = 3
  end,
  ["the node's disk has 50.0MB free of 100GB"] = function(facts) facts.nodes[2].checkup.disk_free = 50 << 20 end,
  ["the node uses 700MB of its memory limit of 1.0GB"] = function(facts)
    local metrics = facts.nodes[2].checkup.metrics
    metrics.mycorrizal_memory_used_bytes, metrics.mycorrizal_memory_limit_bytes = 700 << 20, 1 << 30
  end,
  ["the node uses 800MB of its memory limit of 1.0GB, and rejects writes"] = function(facts)
    local metrics = facts.nodes[2].checkup.metrics
    metrics.mycorrizal_memory_used_bytes, metrics.mycorrizal_memory_limit_bytes = 800 << 20, 1 << 30
    metrics.mycorrizal_memory_full = 1
  end,
  ["the node has not verified all its files for 9d"] = function(facts)
    local metrics = facts.nodes[2].checkup.metrics
    metrics.mycorrizal_scrub_age_seconds, metrics.mycorrizal_stream_file_bytes = 9 * 86400, 1 << 30
  end,
  ["2 files of the node's journal or consensus log are damaged"] = function(facts)
    facts.nodes[2].checkup.metrics.mycorrizal_scrub_unrepaired_files = 2
  end,
  ["the node can open only 1024 files and connections"] = function(facts) facts.nodes[2].checkup.files_max = 1024 end,
  ["the node's certificate expires in 7 days"] = function(facts)
    facts.nodes[2].checkup.metrics.mycorrizal_certificate_expires_seconds = NOW_MS // 1000 + 7 * 86400 + 60
  end,
  ["the node's certificate revocation list (crl.pem) has expired, so newer revocations have no effect"] =
  function(facts)
    facts.nodes[2].checkup.metrics.mycorrizal_crl_expires_seconds = NOW_MS // 1000 - 60
  end,
  ["the node's certificate revocation list (crl.pem) expires in 2 days"] = function(facts)
    facts.nodes[2].checkup.metrics.mycorrizal_crl_expires_seconds = NOW_MS // 1000 + 2 * 86400 + 60
  end,
  ["the node listens on 0.0.0.0 without TLS"] = function(facts) facts.nodes[2].checkup.listen = "0.0.0.0:7946" end,
  ["the node's uploads to the object store are 5m behind"] = function(facts)
    facts.nodes[2].checkup.metrics.mycorrizal_store_behind_ms = 300000
  end,
  ["the node does not respond to pulse: connection refused"] = function(facts)
    facts.nodes[2].checkup, facts.nodes[2].failed = nil, "connection refused"
  end,
}

local CLUSTER_CASES <const> = {
  ["the node that pulse is connected to has no contact with the leader, b"] = function(facts)
    facts.voters.leader, facts.nodes[2].checkup.status.leader = nil, "b"
  end,
  ["carts: 1 of 1 hyphae are not served on b: that node has no connection to their primary, a"] = function(facts)
    local obstacle = {
      septum = "carts", reason = "primary_unreachable", primary = "a", primary_id = "id-a", shards = 1,
    }
    facts.nodes[2].health = { unavailable = { obstacle }, failures = { { septum = "carts" } } }
  end,
  ["the consensus group has no leader, so the cluster cannot serve requests; 2 of 3 voters are unreachable"] =
    function(facts)
      facts.voters.leader, facts.nodes[2].member.id, facts.nodes[3].member.id = nil, "new-b", "new-c"
      assert.matches("mycorrizal recover", diagnosis.findings(facts)[1].advice)
    end,
  ["carts: the write-behind writer db has not written 7 changes to its database, and the oldest is 5m old"] =
    function(facts)
      for i, age_ms in ipairs { 300000, 20 } do
        facts.nodes[i].health = { unavailable = {}, failures = {}, write_behind = {
          { septum = "carts", writer = "db", changes = 2 + i, age_ms = age_ms, full = false },
          { septum = "carts", writer = "healthy", changes = 1000, age_ms = 900, full = false },
        } }
      end
    end,
  ["doctor could not check the hyphae: timed out"] = function(facts) facts.unread = { hyphae = "timed out" } end,
  ["the workflow orders does not run: no such table"] = function(facts)
    facts.workflows = { { name = "orders", state = "failed", message = "no such table", node = "" } }
  end,
  ["the rollout of version 2 of orders is not advancing: waiting for a record"] = function(facts)
    facts.rollouts = {
      { name = "orders", version = 2, state = "trying", waiting = "waiting for a record" },
      { name = "carts", version = 2, state = "trying" },
    }
  end,
  ["this daemon is offline"] = function(facts)
    local running = { name = "orders", state = "failed" }
    facts.daemons = { { name = "berlin", state = "away", workflows = { running } }, { state = "revoked" } }
  end,
  ["the nodes run different versions: 0.1.0, 0.2.0"] = function(facts)
    facts.nodes[3].checkup.status.version = "0.2.0"
  end,
  ["the consensus group has no leader, so the cluster cannot serve requests"] = function(facts)
    facts.voters.leader = nil
  end,
  ["there are 2 voters: the loss of one stops the cluster"] = function(facts) facts.voters.servers[3] = nil end,
  ["carts: 1 of 1 hyphae are not served: they have no primary"] = function(facts) facts.hyphae[1].primary = nil end,
  ["carts: 1 of 1 hyphae have too few in-sync replicas"] = function(facts) facts.hyphae[1].in_sync[2] = nil end,
}

describe("pulse doctor", function()
  it("reports nothing for a healthy cluster", function()
    assert.same({}, diagnosis.findings(healthy()))
  end)

  it("prints the names of the nodes that are slow to respond", function()
    local members <const> = { { name = "b", id = "b", state = "alive" }, { name = "c", id = "c", state = "suspect" } }
    local client <const>, notes <const> = {}, {}
    function client.request(_, request)
      if request.topic == "members" then return { document = members } end
      return nil, "not available", "EUNAVAILABLE"
    end
    function client.reach(_, member)
      if member.name == "c" then helper.wait_until("the note", 4, function() return notes[1] end) end
      return nil, "not reachable", "EUNAVAILABLE"
    end
    assert(doctor.run { client = client, note = function(note) notes[#notes + 1] = note end })
    assert.same({ "waiting for c" }, notes)
  end)

  it("reports the problems of a node, and names that node", function()
    for finding, harm in pairs(CASES) do
      local facts = healthy()
      harm(facts)
      local found
      for _, one in ipairs(diagnosis.findings(facts)) do
        if one.node then
          assert.is_nil(found, one.finding)
          found = one
        end
      end
      assert.same({ "b", finding }, { found.node, found.finding })
    end
  end)

  it("reports cluster-wide problems, such as a lost quorum or a shard without a primary", function()
    for finding, harm in pairs(CLUSTER_CASES) do
      local facts = healthy()
      harm(facts)
      local found = diagnosis.findings(facts)
      assert.same({ 1, finding }, { #found, found[1] and found[1].finding })
    end
  end)

  it("advises removing a dead node by ID if a live node has the same name", function()
    local facts = healthy()
    for _, name in ipairs { "b", "c" } do
      table.insert(facts.nodes, { member = { name = name, id = "former-" .. name, state = "dead" } })
    end
    local found = diagnosis.findings(facts)
    assert.equal(2, #found)
    assert.equal("pulse remove former-b", found[1].advice)
  end)

  it("names the nodes that are missing for a quorum", function()
    local facts = healthy()
    facts.voters.leader, facts.nodes[2], facts.nodes[3] = nil, nil, nil
    facts.voters.servers[2].addr = "127.0.0.1:7002"
    local found = diagnosis.findings(facts)
    assert.equal(
      "the consensus group has no leader, so the cluster cannot serve requests; 2 of 3 voters are unreachable",
      found[1].finding)
    assert.equal("start b (127.0.0.1:7002), c", found[1].advice)
  end)

  it("reports the write rate and the transfer rate of a replica that cannot catch up", function()
    local facts = healthy()
    local copy = { septum = "carts", hypha = 0, to = "c", write_rate = 8 << 20, send_rate = 2 << 20, restarts = 2 }
    facts.nodes[1].health = { unavailable = {}, failures = {}, replication = { copy } }
    for reason, effect in pairs { throttles = "slows down its writers", restarts = "has started again 2 times" } do
      copy.reason = reason
      assert.equal(("carts: the copy of hypha 0 to c %s. Writes arrive at 8.0MB/s, and c receives 2.0MB/s")
        :format(effect), diagnosis.findings(facts)[1].finding)
    end
  end)

  it("detects a lack of space from the error code, or from the message if a node sends no code", function()
    local function advises_space(load)
      local facts = healthy()
      load.septum, load.hypha = "carts", 0
      facts.nodes[1].checkup.store = { state = "ok", reason = "", failing_loads = { load } }
      return diagnosis.findings(facts)[1].advice:find "more memory or disk space" ~= nil
    end
    assert.is_true(advises_space { cause = "space", error = "any wording" })
    assert.is_false(advises_space { cause = "section", error = "the store says: free some space" })
    assert.is_true(advises_space { error = "restart the node with a higher --memory" })
    assert.is_false(advises_space { error = "the object is corrupted" })
  end)

  it("detects unreadable workflow input from the error code, or from the message if a node sends no code", function()
    local function count_findings(missing_input, message)
      local facts = healthy()
      facts.workflows = {
        { name = "w", node = "a", state = "running", missing_input = missing_input, message = message },
      }
      return #diagnosis.findings(facts)
    end
    assert.equal(1, count_findings("unreadable", "any wording"))
    assert.equal(0, count_findings("absent", "file: waiting for a file that matches a name that cannot be read"))
    assert.equal(1, count_findings(nil, "file: waiting for a file that cannot be read (permission denied)"))
    assert.equal(0, count_findings(nil, "file: waiting for a file that matches *.csv"))
  end)

  it("advises removing a drained node only after the other nodes' copies of its files are verified", function()
    local function advises_removal(unverified_files)
      local facts = healthy()
      facts.nodes[3].member.draining = true
      facts.holdings = {
        { id = "id-c", name = "c", copies = 0, joining = 0, last_copies = 0, unverified_files = unverified_files },
      }
      return diagnosis.findings(facts)[1].advice:find "pulse remove c" ~= nil
    end
    assert.is_false(advises_removal(true))
    assert.is_true(advises_removal(false))
  end)

  it("advises undoing a stuck node drain, and does not repeat another finding's advice to accept data loss", function()
    local facts = healthy()
    facts.nodes[3].member.draining = true
    facts.holdings = { { id = "id-c", name = "c", copies = 1, joining = 0, last_copies = 0 } }
    facts.hyphae[1].primary = nil
    local cause, drain = table.unpack(diagnosis.findings(facts))
    assert.matches("accept%-loss", cause.advice)
    assert.matches("Possible cause: " .. cause.finding, drain.finding, 1, true)
    assert.matches("has its own finding.* pulse drain c %-%-undo$", drain.advice)
    assert.not_matches("accept%-loss", drain.advice)
  end)

  it("advises adding a Raft voter if a draining node is still a voter, and names a disk error as a cause", function()
    local facts = healthy()
    facts.nodes[3].member.draining, facts.nodes[3].member.role = true, "voter"
    assert.matches("start a node .* without the label voter=false", diagnosis.findings(facts)[1].advice)
    facts.nodes[2].checkup.timing = { disk_error = "cannot write", disk_wait_ms = 0, fsync_us = 0, lease_ms = 1,
      lease_minimum_ms = 1 }
    assert.matches("still a voter%. Possible cause: b: the node cannot write$", diagnosis.findings(facts)[2].finding)
  end)

  it("does not advise `recover` for unreachable voters, because they may still be running", function()
    local facts = healthy()
    facts.voters.leader = nil
    for i = 2, 3 do facts.nodes[i] = { member = { name = "x" .. i, id = "x" .. i, state = "dead" } } end
    for _, one in ipairs(diagnosis.findings(facts)) do assert.not_matches("recover", one.advice) end
  end)
end)

describe("the commands in doctor's advice", function()
  local NAME <const>, WORD <const> = "ev'$(ent);`s`", [['ev'\''$(ent);`s`']]
  local LUA_STRING <const> = [["ev'\''$(ent);`s`"]] -- As it appears within a shell's single quotes.

  local function set_health(facts, field, entry)
    facts.nodes[2].health = { unavailable = {}, failures = {} }
    facts.nodes[2].health[field] = { entry }
  end

  local function draining(facts, name) facts.nodes[2].member.name, facts.nodes[2].member.draining = name, true end

  local function primary_down(facts, name)
    set_health(facts, "unavailable",
      { septum = name, reason = "primary_unreachable", primary = name, primary_id = "gone", shards = 1 })
  end

  local function lost_segment(facts, name)
    local segment = { stream = name, partition = 0, first = 1, last = 9, object = "t/x", damage = "is missing" }
    facts.nodes[2].checkup.backup = { lost_segments = { segment }, lost_segment_count = 1 }
  end

  -- In each command, WORD stands for the name as an argument, and STRING for the name in Lua code.
  local FAULTS_BY_COMMAND <const> = {
    ["pulse stream trim WORD 10 --partition 0"] = lost_segment,
    ["pulse -e 'cytoplasm:stream(STRING):purge { partition = 0, first = 1, last = 9 }'"] = lost_segment,
    ["`pulse remove WORD --force`, then `pulse hypha accept-loss WORD --all-lost`"] = primary_down,
    ["`pulse remove WORD`, or return it to service with: pulse drain WORD --undo"] = draining,
    ["`pulse drain WORD` to wait"] = function(facts, name)
      draining(facts, name)
      facts.nodes[2].member.role = "voter"
    end,
    ["start the node again. If it is permanently lost, run: pulse remove WORD"] = function(facts, name)
      facts.nodes[2].member.name, facts.nodes[2].member.state = name, "dead"
    end,
    ["the cause and start the node again. If it is permanently lost, run: pulse remove WORD"] = function(facts, name)
      facts.nodes[2].member.name, facts.nodes[2].member.failure = name, "a failure"
    end,
    ["pulse hypha accept-loss WORD --all-lost --without-store"] = function(facts, name)
      facts.nodes[2].checkup.store = { failing_loads = { { septum = name, hypha = 0, error = "", data_lost = true } } }
    end,
    ["backup: pulse hypha accept-loss WORD --all-lost"] = function(facts, name)
      facts.nodes[2].checkup.comparison = { { septum = name, state = "incomplete", nodes = { "a" } } }
    end,
    ["list WORD --state dead`, and then run `pulse jobs retry WORD` or `pulse jobs purge WORD`"] = function(facts, name)
      set_health(facts, "dead_jobs", { queue = name, dead = 1 })
    end,
    ["see pulse workflow log WORD"] = function(facts, name)
      facts.workflows = { { name = name, state = "failed", node = "" } }
    end,
    ["pulse daemon revoke WORD"] = function(facts, name) facts.daemons = { { name = name, state = "away" } } end,
    ["pulse -e 'node.mycel:septum(STRING):discard_outbox { stream = STRING }'"] = function(facts, name)
      set_health(facts, "outbox", { septum = name, kind = "stream", target = name, items = 1, age_ms = 0, full = true })
    end,
    ["pulse -e 'node.mycel:septum(STRING):remove_write_behind(STRING)'"] = function(facts, name)
      set_health(facts, "write_behind", { septum = name, writer = name, changes = 1, age_ms = 0, full = true })
    end,
  }

  local function advice_for(inject, name)
    local facts, lines = healthy(), {}
    inject(facts, name)
    for i, finding in ipairs(diagnosis.findings(facts)) do lines[i] = finding.advice end
    return table.concat(lines, "\n")
  end

  for command, inject in pairs(FAULTS_BY_COMMAND) do
    it("quote a name only if the shell needs it: " .. command, function()
      assert.matches(command:gsub("%u+", { WORD = "plain", STRING = '"plain"' }), advice_for(inject, "plain"), 1, true)
      assert.matches(command:gsub("%u+", { WORD = WORD, STRING = LUA_STRING }), advice_for(inject, NAME), 1, true)
    end)
  end
end)
