-- Tests pulse's commands for membership, events, elections and locks. Catches an incorrect view of the cluster, an
-- event that is missing or lacks its reason, `events --follow` exiting when its node dies, a candidacy that outlives
-- pulse, and a program that keeps running after it has lost the leadership.

local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local myco = require "mycorrizal"
local paths = require "mycorrizal.io.path"
local platform = require "mycorrizal.io.platform"
local task = require "mycorrizal.task"

local NAMES <const> = { "a", "b", "c" }

-- Returns `cmd` on Windows, and `sh` on other systems.
local function by_shell(sh, cmd) return platform.is_windows and cmd or sh end

local SLEEP <const> = by_shell("exec sleep 60", "ping -n 60 127.0.0.1 >NUL")

-- Returns the program and arguments that run `command` in the system's shell.
local function in_shell(command) return by_shell("sh", "cmd"), by_shell("-c", "/c"), command end

local function start_three()
  local cluster = clusters.new(NAMES,
    { expect = 3, args = { "--admin", "127.0.0.1:0", "--log-format", "json", "--lease", "2s" } })
  cluster:start(NAMES)
  return cluster, cluster.nodes
end

local function finish(process, signal)
  process:kill(signal)
  return (task.deadline(15, function() return process:wait_end() end))
end

local function ask(node, ...)
  local words = { ... }
  words[#words + 1] = "--json"
  local ran = helper.pulse(node, words)
  assert.equal(0, ran.status, ran.err)
  return ran.out
end

local function rows(node, ...)
  return json.decode(ask(node, ...))
end

local function lines(out)
  local list = {}
  for line in out:gmatch("[^\n]+") do list[#list + 1] = json.decode(line) end
  return list
end

local function start_pulse(node, ...)
  return helper.spawn({ helper.build .. "/bin/pulse", "--connect", node.socket, ... })
end

local function await_out(process, pattern, seconds)
  helper.wait_until(pattern, seconds or 15, function() return process.out:find(pattern) end)
end

describe("a Raft leadership transfer with pulse", function()
  it("succeeds even if the target voter lags for longer than an election timeout #unix_tools", function()
    local cluster, nodes = start_three()
    finally(function() cluster:close() end)
    local leader <const> = nodes[rows(nodes.a, "voters").leader]
    local voter <const> = leader == nodes.a and nodes.b or nodes.a
    helper.pause(voter.process)
    ask(leader, "campaign", "missed", "--for", "1ms") -- The voter now lacks a log entry.
    local transfer <const> = start_pulse(leader, "transfer", "nodosum", voter.name)
    task.sleep "600ms" -- Keep the voter paused for several election timeouts.
    voter.process:kill "sigcont"
    transfer:wait_end()
    assert.equal(0, transfer.status, transfer.err)
  end)
end)

describe("pulse on three nodes", function()
  local cluster, nodes

  setup(function()
    cluster, nodes = start_three()
    assert.equal(0, helper.pulse(nodes.a, { "septum", "create", "carts", "--hyphae", "8" }).status)
  end)

  teardown(function() cluster:close() end)

  local function election(name)
    for _, leader in ipairs(rows(nodes.a, "leaders")) do
      if leader.subsystem == name then return leader end
    end
  end

  it("shows each member's role, version, number of primaries and admin address", function()
    local primaries
    helper.wait_until("all primaries and addresses", 10, function()
      primaries = 0
      for _, member in ipairs(rows(nodes.b, "members")) do
        if not member.admin or member.version ~= myco.version or not member.primaries then return false end
        if member.state ~= "alive" then return false end
        assert.same({ "voter", 1 }, { member.role, member.generation })
        primaries = primaries + member.primaries
      end
      return primaries == 8
    end)
    assert.matches("^NAME +STATE +SINCE +ROLE +LEADS +PRIMARIES", helper.pulse(nodes.b, { "members" }).out)
  end)

  it("shows the Raft voters and their match index, from any node", function()
    for _, name in ipairs(NAMES) do
      local group = rows(nodes[name], "voters")
      assert.equal(3, #group.servers)
      for _, server in ipairs(group.servers) do
        assert.equal("voter", server.role)
        assert.equal("integer", math.type(server.match))
        assert.equal(server.name == group.leader, server.leader)
      end
    end
    assert.matches("^leader %l, term %d+, commit %d+", helper.pulse(nodes.a, { "voters" }).out)
  end)

  it("shows since when and why a node is the leader", function()
    local mycel = election("mycel")
    assert.equal(3, #mycel.standing)
    assert.is_true(mycel.since_ms > 0)
    assert.matches("the election had no leader", mycel.reason)
  end)

  it("prints each event once, in sequence, and only of the requested kinds", function()
    local before, kinds = 0, {}
    for _, event in ipairs(lines(ask(nodes.a, "events"))) do
      assert.equal(before + 1, event.sequence)
      before, kinds[event.kind] = event.sequence, (kinds[event.kind] or 0) + 1
      assert.equal("a", event.node)
    end
    assert.equal(1, kinds["septum.created"])
    assert.equal(2, kinds["member.joined"])
    local ran = helper.pulse(nodes.a, { "events", "--kind", "septum,leader.changed", "--json" })
    for _, event in ipairs(lines(ran.out)) do
      assert.is_true(event.kind == "septum.created" or event.kind == "leader.changed", event.kind)
    end
    assert.equal("", helper.pulse(nodes.a, { "events", "--kind", "keys" }).out)
    ran = helper.pulse(nodes.a, { "events", "--kind", "memebr" })
    assert.equal(2, ran.status)
    assert.matches("unknown event kind 'memebr'; the kinds are: member.joined", ran.err)
  end)

  it("shows events that also appear in the node's log", function()
    local events = lines(ask(nodes.a, "events", "--kind", "septum"))
    local file <close> = assert(io.open(nodes.a.log))
    local log = file:read("a")
    assert.truthy(log:find(events[1].text, 1, true))
    assert.truthy(log:find("septum.created", 1, true))
  end)

  it("merges the events of all nodes by time", function()
    local before, seen = 0, {}
    for _, event in ipairs(lines(ask(nodes.c, "events", "--all"))) do
      assert.is_true(event.time_ms >= before)
      before, seen[event.node] = event.time_ms, true
    end
    assert.same({ a = true, b = true, c = true }, seen)
  end)

  -- Log lines must not be lost, duplicated, sorted by node instead of time, or filtered wrongly.
  it("merges the logs of all nodes by time, and filters them by level", function()
    local before, last = 0, {}
    for _, line in ipairs(lines(ask(nodes.b, "log", "--all"))) do
      assert.is_true(line.time_ms >= before)
      assert.equal((last[line.node] or line.sequence - 1) + 1, line.sequence)
      before, last[line.node] = line.time_ms, line.sequence
    end
    assert.is_true(last.a > 0 and last.b > 0 and last.c > 0)
    for _, line in ipairs(lines(ask(nodes.b, "log", "--all", "--level", "warn"))) do
      assert.is_true(line.level == "warn" or line.level == "error")
    end
    local following = start_pulse(nodes.a, "log", "--follow", "--all", "--grep", "nightlog")
    local standing = start_pulse(nodes.c, "campaign", "nightlog")
    await_out(following, "info +nodosum: .*nightlog")
    for _, one in ipairs { following, standing } do one:kill("sigterm") end
  end)

  it("runs as a candidate in an election with `campaign`, and resigns when it exits", function()
    local ran = helper.pulse(nodes.b, { "campaign", "nightly", "--for", "50ms", "--json" })
    assert.equal(0, ran.status, ran.err)
    local gained = lines(ran.out)[1]
    assert.same({ "gained", "nightly", "b" }, { gained.event, gained.name, gained.leader })
    helper.wait_until("it to be free", 10, function() return election("nightly").leader == nil end)
    helper.wait_until("the candidacy to end", 30, function() return #election("nightly").standing == 0 end)
  end)

  it("transfers the Raft leadership to the named voter, and prints the epoch", function()
    local before = election("nodosum")
    for _, name in ipairs(NAMES) do
      if name ~= before.leader then
        local moved = rows(nodes.b, "transfer", "nodosum", name)
        assert.same({ name, "nodosum" }, { moved.leader, moved.name })
        assert.is_true(moved.epoch > before.epoch and moved.took_ms < 15000)
        helper.wait_until("all to know", 30, function() return rows(nodes.a, "voters").leader == name end)
        assert.equal(name, rows(nodes.c, "transfer", "nodosum", name).leader) -- It is already the leader.
        break
      end
    end
    local ran = helper.pulse(nodes.a, { "transfer", "nodosum", "nobody" })
    assert.equal(2, ran.status)
    assert.matches("there is no member 'nobody'", ran.err)
    assert.equal(2, helper.pulse(nodes.a, { "transfer", "nothing", "a" }).status)
  end)

  -- The transfer must not be reported too early or with the old epoch, and must not go to a non-candidate.
  it("transfers the leadership of an election to another candidate", function()
    local candidates = {}
    for _, name in ipairs(NAMES) do candidates[name] = start_pulse(nodes[name], "campaign", "rota") end
    local before
    helper.wait_until("three candidates", 10, function()
      for _, row in ipairs(rows(nodes.a, "leaders")) do
        if row.subsystem == "rota" and row.leader and row.candidates == 3 then before = row end
      end
      return before
    end)
    for _, name in ipairs(NAMES) do
      if name ~= before.leader then
        local moved = rows(nodes.b, "transfer", "rota", name)
        assert.same({ name, "rota" }, { moved.leader, moved.name })
        assert.is_true(moved.epoch > before.epoch and moved.took_ms < 15000)
        await_out(candidates[name], "gained rota, epoch " .. moved.epoch)
        assert.equal(moved.epoch, rows(nodes.a, "transfer", "rota", name).epoch) -- It is already the leader.
        before = moved
      end
    end
    local ran = helper.pulse(nodes.a, { "transfer", "rota", "nobody" })
    assert.equal(2, ran.status)
    assert.matches("nobody is not a candidate in election 'rota'", ran.err)
    for _, name in ipairs(NAMES) do candidates[name]:kill("sigterm") end
  end)

  -- The priority must reach the policy, and must still apply in later elections.
  it("elects the candidate with the highest --priority under the policy `preferred`", function()
    local path = "lua/mycorrizal/policy/election/%s.lua"
    assert.equal(0, helper.pulse(nodes.a, { "policy", "apply", path:format("preferred") }).status)
    local first = start_pulse(nodes.a, "campaign", "crown")
    await_out(first, "gained crown")
    local second = start_pulse(nodes.b, "campaign", "crown", "--priority", "5")
    await_out(second, "gained crown")
    await_out(first, "lost crown")
    local third = start_pulse(nodes.c, "campaign", "crown", "--priority", "-1")
    await_out(third, "waiting: b leads crown")
    second:kill("sigterm")
    await_out(first, "gained crown.*gained crown")
    for _, one in ipairs { first, third } do one:kill("sigterm") end
    assert.equal(0, helper.pulse(nodes.a, { "policy", "apply", path:format("spread") }).status)
  end)

  it("runs a command as the leader of an election, and returns its exit status", function()
    local ran = helper.pulse(nodes.a, {
      "campaign", "job", "--exec", by_shell("echo $MYCO_NODE leads $MYCO_ELECTION in $MYCO_EPOCH; exit 7",
        "echo %MYCO_NODE% leads %MYCO_ELECTION% in %MYCO_EPOCH%& exit 7"),
    })
    assert.equal(7, ran.status, ran.err)
    assert.matches("^a leads job in %d+\r?\n$", ran.out)
    assert.matches("gained job, epoch", ran.err)
  end)

  it("runs a command under a lock, while a second command waits", function()
    local first = start_pulse(nodes.a, "lock", "import", "--",
      in_shell(by_shell("echo first $MYCO_EPOCH; ", "echo first %MYCO_EPOCH%& ") .. SLEEP))
    await_out(first, "first %d+")
    local ran = helper.pulse(nodes.b, { "lock", "import", "--timeout", "200ms", "--", "echo", "never" })
    assert.same({ 1, "" }, { ran.status, ran.out })
    local second = start_pulse(nodes.b, "lock", "import", "--", in_shell "echo second&& exit 5")
    first:kill("sigterm")
    assert.equal(143, (task.deadline(10, first.wait_end, first)))
    assert.equal(5, (task.deadline(10, second.wait_end, second)))
    assert.matches("^second\r?\n$", second.out)
  end)

  it("terminates a `campaign --exec` program on SIGTERM, and not only its shell", function()
    local script = helper.write(nodes.a.data .. ".lua",
      'print "begun" io.stdout:flush() require("mycorrizal.task").sleep(60)')
    local program = platform.quote(paths.native(helper.build .. "/bin/mycorrizal"))
    local holder = start_pulse(nodes.a, "campaign", "tree", "--exec",
      ("%s%s lua %s"):format(by_shell("exec ", ""), program, platform.quote(script)))
    await_out(holder, "begun")
    assert.equal(143, finish(holder, "sigterm")) -- This also waits until every child has closed pulse's output.
  end)

  it("waits as a candidate, and takes over when the leader's pulse process is killed #unix_tools", function()
    local first = start_pulse(nodes.a, "campaign", "shift")
    await_out(first, "gained shift")
    local ran = helper.pulse(nodes.b, { "campaign", "shift", "--timeout", "2s" })
    assert.equal(1, ran.status)
    assert.matches("waiting: a leads shift, epoch %d+", ran.out)
    local second = start_pulse(nodes.b, "campaign", "shift")
    await_out(second, "waiting: a leads shift")
    first:kill("sigkill")
    await_out(second, "gained shift")
    second:kill("sigint")
    assert.equal(130, (task.deadline(10, second.wait_end, second)))
    helper.wait_until("it to be free", 10, function() return #election("shift").standing == 0 end)
  end)

end)

describe("pulse events --follow", function()
  it("keeps following the other nodes after the node that it connected to is killed", function()
    local cluster, nodes = start_three()
    local _ <close> = setmetatable({}, { __close = function() cluster:close() end })
    local following = start_pulse(nodes.c, "events", "--follow", "--all", "--kind", "member,election")
    for _, name in ipairs(NAMES) do await_out(following, name .. " +member.joined") end
    local node = start_pulse(nodes.a, "events", "--follow", "--kind", "member,quorum")
    local under = start_pulse(nodes.c, "campaign", "held", "--exec", "echo begun&& " .. SLEEP)
    await_out(under, "begun")
    cluster:stop("c", "sigkill")
    await_out(node, "member.dead +c is dead: ")
    await_out(following, "a +member.dead +c is dead")
    await_out(following, "b +member.dead +c is dead")
    helper.wait_until("a word on the lost node", 10, function() return following.err:find("c: .*reconnecting") end)
    -- The program that ran under the dead node's leadership must stop.
    assert.equal(3, (task.deadline(15, under.wait_end, under)))
    assert.matches("so the command was terminated", under.err)
    helper.wait_until("elections to move on", 15, function()
      return following.out:find("election%.lost[^\n]*after c: c died") or following.out:find("from c to [ab]")
    end)
    local ran = helper.pulse(nodes.a, { "members", "--json" })
    for _, member in ipairs(json.decode(ran.out)) do
      if member.name == "c" then assert.equal("dead", member.state) end
    end
    finish(following, "sigint")
    finish(node, "sigint")
  end)
end)

describe("pulse events on a terminal", function()
  it("prints new events until Ctrl-C is pressed #unix_tools", function()
    local folder = helper.new_folder()
    local node = helper.start_node(folder)
    local name = "myco-spec-events-" .. node.pid
    local function tmux(...)
      local process = helper.spawn({ "tmux", "-L", name, "-f", "/dev/null", ... })
      task.deadline(10, process.wait_end, process)
      return process.out
    end
    local _ <close> = setmetatable({}, { __close = function()
      tmux("kill-server")
      helper.stop_node(node)
      helper.remove(folder)
    end })
    local function await_screen(text)
      helper.wait_until(text, 10, function() return tmux("capture-pane", "-p", "-J"):find(text, 1, true) end)
    end
    tmux("new-session", "-d", "-x", "120", "-y", "200", (
      "sh -c '%s/bin/pulse --connect %s events --follow; sleep 60'"):format(
        helper.build, node.socket))
    await_screen("leader.changed")
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts" }).status)
    await_screen("septum carts was created")
    tmux("send-keys", "C-c")
    helper.wait_until("the end", 10, function()
      return tmux("list-panes", "-F", "#{pane_current_command}"):match("pulse") == nil
    end)
  end)
end)

describe("the event kinds that pulse knows", function()
  it("are the same as the event kinds in event_log.h", function()
    local file <close> = assert(io.open("runtime/core/common/event_log.h"))
    local there = {}
    for kind in file:read("a"):gmatch('X%([%u_]+, "([%l_.]+)"') do there[#there + 1] = kind end
    local known = table.move(require("mycorrizal.command").find("events").kinds, 1, 100, 1, {})
    table.sort(there)
    table.sort(known)
    assert.same(there, known)
  end)
end)
