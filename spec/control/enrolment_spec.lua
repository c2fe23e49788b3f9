-- Tests how daemons (agents that run workflows on remote machines) register with the control plane. A revoked daemon
-- needs a new token, a clone cannot displace the original, and no record is repeated or lost when a daemon's identity
-- or labels change.

local clusters = require "spec.support.cluster"
local fleets = require "spec.support.fleet"
local helper = require "spec.support.helper"

describe("the control plane, which enrols remote daemons,", function()
  local fleet
  setup(function() fleet = fleets.new() end)
  teardown(function() fleet:close() end)

  local function invite(...) return fleet:ask("daemon", "invite", ...) end
  local function path(name, ending) return ("%s/%s.%s"):format(fleet.folder, name, ending) end

  local function listed(name)
    for _, daemon in ipairs(fleet:ask("daemon", "list")) do
      if daemon.name == name then return daemon end
    end
  end

  -- Starts a daemon without waiting for it to connect. `as` names its log, and `data` its data directory.
  local function launch(as, name, token, data)
    os.remove(path(as, "log"))
    fleet.daemons[as] = helper.spawn({
      helper.build .. "/bin/mycorrizal", "daemon", "--name", name, "--data", path(data or as, "myco"), "--token", token,
      "--control", "http://127.0.0.1:" .. fleet.port,
    }, { log = path(as, "log") })
  end

  local function wait_for_messages(stream, count)
    return helper.wait_until(count .. " messages in " .. stream, 30, function()
      for _, found in ipairs(fleet:ask "streams") do
        if found.name == stream and found.messages >= count then return found.messages end
      end
    end)
  end

  local function ids_in(stream)
    local ids = {}
    for id in fleet:pulse("replay", stream, "--json"):gmatch '"data":{"id":(%d+)' do ids[#ids + 1] = tonumber(id) end
    return ids
  end

  local function append(name, ...)
    local file <close> = assert(io.open(path(name, "in"), "a"))
    for _, id in ipairs { ... } do file:write(('{"id":%d}\n'):format(id)) end
  end

  local function forward_log(site)
    fleet:apply(site, ('return { on = { site = "%s" }, { "file", connection = "log" }, { "stream", stream = "%s" } }')
      :format(site, site))
  end

  local function on_daemon(name, code)
    local ran = helper.run_program {
      helper.build .. "/bin/pulse", "--connect", path(name, "myco") .. "/pulse.sock", "-e", code,
    }
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  it("lists invitations without revealing their tokens, and rejects the token of a withdrawn invitation", function()
    local invitation = invite("--labels", "site=x", "--uses", "3", "--ttl", "1h")
    local function find()
      for _, found in ipairs(fleet:ask("daemon", "invitations")) do
        if found.id == invitation.id then return found end
      end
    end
    fleet:start_daemon("invited", invitation.token)
    local found = find()
    assert.same({ { site = "x" }, 2, false }, { found.labels, found.uses, found.ephemeral })
    assert.near(3600000, found.expires_ms - found.created_ms, 60000)
    assert.is_nil(fleet:pulse("daemon", "invitations", "--json"):find(invitation.token, 1, true))
    assert.equal(1, helper.pulse(fleet.control, { "daemon", "withdraw", invitation.id:sub(1, 4) }).status)
    fleet:pulse("daemon", "withdraw", invitation.id)
    assert.is_nil(find())
    launch("late", "late", invitation.token)
    fleet:says("late", "refused: the invitation token is invalid")
    assert.matches("daemon: connected", fleet:pulse("daemon", "log", "invited"))
  end)

  it("lets a revoked daemon return with a new token, but not with its old one", function()
    local token = invite("--labels", "site=again", "--uses", "5").token
    append("again", 1, 2)
    fleet:start_daemon("again", token)
    forward_log "again"
    wait_for_messages("again", 2)
    fleet:pulse("daemon", "revoke", "again")
    fleet:says("again", "refused: this daemon was revoked")
    assert.equal("revoked", listed("again").state)
    append("again", 3)
    fleet.daemons.again:kill "sigterm"
    fleet.daemons.again:wait_end()
    fleet:start_daemon("again", invite("--labels", "site=again").token)
    wait_for_messages("again", 3)
    assert.same({ 1, 2, 3 }, ids_in "again")
  end)

  it("stores no record twice if a daemon is killed just after sending it, and enrols again under a new name", function()
    append("before", 1)
    fleet:start_daemon("before", invite("--labels", "site=renamed").token)
    forward_log "renamed"
    wait_for_messages("renamed", 1)
    -- The daemon stores its progress at most once per second, so it has probably not yet recorded these records as
    -- sent when it is killed.
    append("before", 2, 3)
    wait_for_messages("renamed", 3)
    fleet:kill "before"
    assert(os.rename(path("before", "myco"), path("after", "myco")))
    append("after", 4)
    fleet:start_daemon("after", invite("--labels", "site=renamed").token)
    helper.wait_until("the new record", 30, function() return table.concat(ids_in "renamed"):find "4" end)
    assert.same({ 1, 2, 3, 4 }, ids_in "renamed")
  end)

  it("rejects a daemon with a cloned data directory, even after the original has disconnected", function()
    fleet:start_daemon("original", invite().token)
    helper.pause(fleet.daemons.original)
    helper.run_program { "cp", "-r", path("original", "myco"), path("clone", "myco") }
    fleet.daemons.original:kill "sigcont"
    local function ticket() return on_daemon("original", 'print(mycel:septum("_daemon"):get("identity").ticket)') end
    local copied = ticket()
    launch("clone", "original", "none")
    fleet:says("clone", "refused: another machine is using a copy")
    helper.wait_until("a new ticket", 20, function() return ticket() ~= copied end)
    fleet:pulse("daemon", "log", "original")
    assert.not_matches("refused", fleet:log_of "original")
    fleet:kill "original"
    fleet:kill "clone"
    launch("clone", "original", "none")
    fleet:says("clone", "refused: another machine is using a copy")
  end)

  it("reassigns workflows when a daemon's labels change, "
    .. "and still receives the records buffered for its old workflow", function()
    append("moved", 1)
    fleet:start_daemon("moved", invite("--labels", "site=old,tier=1,canary=yes").token)
    forward_log "old"
    fleet:apply("new",
      'return { on = { site = "new" }, { "file", connection = "log" }, { "file", connection = "out" } }')
    wait_for_messages("old", 1)
    local changed = fleet:ask("daemon", "label", "moved", "--set", "site=new", "--unset", "canary")
    assert.same({ site = "new", tier = "1" }, changed.labels)
    fleet:says("moved", "workflow old stopped")
    helper.wait_until("the new workflow", 20, function() return fleet:written "moved" ~= "" end)
    on_daemon("moved", 'assert(cytoplasm:stream("to:streams:old"):publish("old", { id = 2 }))')
    wait_for_messages("old", 2)
    assert.same({ a = "b" }, fleet:ask("daemon", "label", "moved", "--set", "a=b", "--replace").labels)
  end)

  it("removes a connected daemon only with --force", function()
    fleet:start_daemon("removed", invite("--uses", "2").token)
    assert.matches("because it is connected", helper.pulse(fleet.control, { "daemon", "remove", "removed" }).err)
    fleet:pulse("daemon", "remove", "removed", "--force")
    fleet:says("removed", "refused: this daemon was revoked, or is not registered")
    assert.is_nil(listed "removed")
    fleet:start_daemon("stopped", invite().token)
    fleet:kill "stopped"
    fleet:pulse("daemon", "remove", "stopped")
    assert.is_nil(listed "stopped")
  end)

  it("removes offline ephemeral daemons, which can enrol again unless they were revoked", function()
    local token = invite("--ephemeral", "--uses", "9").token
    fleet:start_daemon("lasting", invite().token)
    for _, name in ipairs { "gone", "barred" } do fleet:start_daemon(name, token) end
    fleet:pulse("daemon", "revoke", "barred")
    fleet:says("barred", "refused: this daemon was revoked")
    fleet:kill "gone"
    local function sweep(since_ms)
      fleet:pulse("-e", ('assert(require("mycorrizal.fleet.enrolment").remove_ephemeral(mycel:septum "_fleet", %d))')
        :format(since_ms))
    end
    sweep(listed("gone").seen_ms)
    assert.is_true(listed("gone").ephemeral)
    sweep(math.maxinteger)
    assert.same({ false, "revoked" }, { listed("lasting").ephemeral, listed("barred").state })
    assert.is_nil(listed "gone")
    fleet:start_daemon("gone", token)
    assert.is_true(listed("gone").ephemeral)
    fleet:kill "barred"
    fleet:pulse("daemon", "remove", "barred")
    launch("barred", "barred", token)
    fleet:says("barred", "refused: this daemon was revoked")
  end)
end)

describe("a daemon that is configured with the address of only one control node", function()
  it("fails over to another control node, even if its configured node stops while the daemon is down", function()
    local cluster, daemon = clusters.new({ "n1", "n2", "n3" }, { expect = 3 }), nil
    finally(function()
      if daemon and not daemon.status then daemon:kill "sigkill" end
      if daemon then daemon:wait_end() end
      cluster:close()
    end)
    local config = helper.write(cluster.folder .. "/node.lua",
      'return { modules = { { "control", listen = "127.0.0.1:0" } } }')
    cluster:start({ "n1", "n2", "n3" }, { args = { "--config", config } })
    helper.wait_until("three control nodes", 20, function()
      return #(cluster:ask("n3", "services", "mycorrizal-control") or {}) == 3
    end)
    local url = cluster:log("n3"):match "listening on (http://[%d.:]+)"
    local token = cluster:ask("n1", "daemon", "invite").token
    local function start(log)
      log = cluster.folder .. "/" .. log
      daemon = helper.spawn({
        helper.build .. "/bin/mycorrizal", "daemon", "--name", "d1", "--data", cluster.folder .. "/d1.myco",
        "--token", token, "--control", url,
      }, { log = log })
      helper.wait_until("the daemon", 60, function()
        local file <close> = io.open(log)
        return file and file:read "a":find "daemon: connected"
      end)
    end
    start "first.log"
    daemon:kill "sigkill"
    daemon:wait_end()
    cluster:stop("n3", "sigterm")
    start "second.log"
    assert.matches("^n[12]$", cluster:ask("n1", "daemon", "show", "d1").node)
  end)
end)
