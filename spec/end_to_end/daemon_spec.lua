-- Tests daemons and their control plane while either side fails. Would catch: a workflow that stops when the network
-- fails, a workflow that runs twice, and a copied data directory that is accepted as the original daemon.

local certificates = require "spec.support.certificates"
local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local uv = require "luv"

describe("a daemon", function()
  local folder, control, port, daemons, tls, started_with

  local function log_of(name)
    local file <close> = io.open(("%s/%s.log"):format(folder, name))
    return file and file:read("a") or ""
  end

  local function says(name, pattern)
    return helper.wait_until(("%s: %s"):format(name, pattern), 20, function() return log_of(name):match(pattern) end)
  end

  local function start_control()
    local config = helper.write(folder .. "/control.lua",
      ('return { modules = { { "control", listen = "127.0.0.1:%d"%s } } }'):format(port, tls or ""))
    control = helper.start_node(folder, "--config", config)
    says("api-1", "control: listening on")
  end

  local function pulse(...)
    local answer = helper.pulse(control, { ... })
    return answer.out, answer.err, answer.status
  end

  local function start_daemon(name, token, data)
    os.remove(("%s/%s.log"):format(folder, name)) -- removes the log of the daemon's previous run
    local config = helper.write(folder .. "/daemon.lua", ([[return {
      connections = { out = { "file", path = "%s/%s.jsonl" } },
    }]]):format(folder, name))
    daemons[name] = helper.spawn({
      helper.build .. "/bin/mycorrizal", "daemon", "--name", name, "--config", config, "--data",
      folder .. "/" .. (data or name .. ".myco"), "--token", token or "none", "--control",
      table.unpack(started_with or { "http://127.0.0.1:" .. port }),
    }, { log = ("%s/%s.log"):format(folder, name) })
  end

  -- Runs pulse against the daemon's local socket, and returns the output.
  local function own(name, ...)
    return helper.run_program {
      helper.build .. "/bin/pulse", "--connect", ("%s/%s.myco/pulse.sock"):format(folder, name), ...,
    }.out
  end

  local function kill(name)
    daemons[name]:kill "sigkill"
    daemons[name]:wait_end()
  end

  local function apply(text)
    helper.write(folder .. "/made.lua", text)
    local _, err, status = pulse("workflow", "apply", folder .. "/made.lua")
    assert.equal(0, status, err)
  end

  local function count(name)
    local file <close> = io.open(("%s/%s.jsonl"):format(folder, name))
    return select(2, (file and file:read("a") or ""):gsub("\n", ""))
  end

  local function grows(name)
    local before = count(name)
    helper.wait_until("records of " .. name, 20, function() return count(name) > before end)
  end

  before_each(function()
    folder, port, daemons, tls, started_with = helper.new_folder(), clusters.free_ports(1)[1], {}, nil, nil
    start_control()
  end)
  after_each(function()
    for _, process in pairs(daemons) do
      if not process.status then process:kill "sigkill" end
      process:wait_end()
    end
    if not control.process.status then helper.stop_node(control) end
    helper.remove(folder)
  end)

  local MADE <const> = 'return { on = { site = "berlin" }, { "generate", rate = 50 }, { "file", connection = "out" } }'

  it("runs its assigned workflows, even after it restarts while the control plane is down", function()
    start_daemon("d1", (pulse("daemon", "invite", "--labels", "site=berlin"):match "%x+"))
    says("d1", "daemon: connected")
    apply(MADE)
    grows "d1"
    helper.stop_node(control)
    kill "d1"
    start_daemon "d1"
    grows "d1"
    start_control()
    helper.wait_until("the daemon", 30, function()
      local found = json.decode((pulse("daemon", "list", "--json")))[1]
      return found.state == "connected" and #found.workflows == 1
    end)
    pulse("workflow", "remove", "made")
    says("d1", "workflow made stopped")
  end)

  it("hands a single-instance workflow over to another daemon", function()
    local token = pulse("daemon", "invite", "--labels", "site=berlin", "--uses", "2"):match "%x+"
    start_daemon("d1", token)
    says("d1", "daemon: connected")
    apply(MADE)
    grows "d1"
    start_daemon("d2", token)
    says("d2", "daemon: connected")
    assert.equal(0, select(3, pulse("workflow", "move", "made", "d2")))
    says("d1", "workflow made stopped")
    grows "d2"
    local before = count "d1"
    grows "d2"
    assert.equal(before, count "d1")
  end)

  it("renews its credential, and is rejected if its token is invalid, its data directory is a copy, "
    .. "or it was revoked", function()
    start_daemon("d1", "none")
    says("d1", "refused: the invitation token is invalid")
    kill "d1"
    start_daemon("d1", (pulse("daemon", "invite"):match "%x+"))
    says("d1", "daemon: connected")
    kill "d1"
    helper.run_program { "cp", "-r", folder .. "/d1.myco", folder .. "/copy.myco" }
    for _ = 1, 2 do -- each start replaces the daemon's credential (ticket), so the copy's ticket becomes stale
      start_daemon "d1"
      says("d1", "daemon: connected")
      kill "d1"
    end
    local _, err, status = pulse("-e", [[assert(mycel:septum("_fleet"):update("daemon d1", function(daemon)
      for hash in pairs(daemon.ends) do daemon.ends[hash] = 1 end -- makes the ticket expire
      return daemon
    end))]])
    assert.equal(0, status, err)
    start_daemon "d1"
    says("d1", "daemon: connected")
    local identity = json.decode(own("d1", "get", "_daemon", "identity", "--json"))
    own("d1", "-e", [[assert(mycel:septum("_daemon"):update("identity", function(identity)
      identity.renews_ms = 1 -- makes the ticket due for renewal
      return identity
    end))]])
    helper.wait_until("a renewed ticket", 40, function()
      local now = json.decode(own("d1", "get", "_daemon", "identity", "--json"))
      return now.ticket ~= identity.ticket and now.renews_ms > 1
    end)
    kill "d1"
    assert.matches("\nticket     expires: 20", (pulse("daemon", "show", "d1")))
    start_daemon("d1", nil, "copy.myco")
    says("d1", "refused: another machine is using a copy of this daemon's data directory")
    kill "d1"
    pulse("daemon", "revoke", "d1")
    start_daemon "d1"
    says("d1", "refused: this daemon was revoked")
  end)

  -- Starts tinyproxy with basic authentication. scripts/setup installs or unpacks the program.
  local function start_proxy()
    local at = clusters.free_ports(1)[1]
    local log = ("%s/proxy-%d.log"):format(folder, at)
    local config = helper.write(("%s/proxy-%d.conf"):format(folder, at), ([[
Port %d
Listen 127.0.0.1
Allow 127.0.0.1
BasicAuth user pass
LogLevel Info
LogFile "%s"
]]):format(at, log))
    local process = helper.spawn {
      "env", "PATH=build/tinyproxy/usr/bin:" .. os.getenv "PATH", "tinyproxy", "-d", "-c", config,
    }
    local function said()
      local file <close> = io.open(log)
      return file and file:read "a" or ""
    end
    helper.wait_until("the proxy", 20, function() return said():find("Accepting connections", 1, true) end)
    uv.os_setenv("HTTPS_PROXY", "http://user:pass@127.0.0.1:" .. at)
    return {
      asked = function() -- the targets of CONNECT requests
        local found = {}
        for address in said():gmatch "CONNECT (%S+) HTTP" do found[#found + 1] = address end
        return found
      end,
      stop = function()
        process:kill "sigkill"
        process:wait_end()
      end,
    }
  end

  it("connects over TLS through a proxy, rejects an untrusted server, and uses one connection", function()
    helper.stop_node(control)
    certificates.make(folder, "localhost")
    tls = (', certificate = "%s/localhost/node.pem", key = "%s/localhost/node.key"'):format(folder, folder)
    start_control()
    local proxy = start_proxy()
    finally(function()
      uv.os_unsetenv "HTTPS_PROXY"
      proxy.stop()
    end)
    local token = pulse("daemon", "invite", "--labels", "site=berlin"):match "%x+"
    started_with = { "https://localhost:" .. port }
    start_daemon("d1", token)
    says("d1", "daemon: away: TLS: the certificate is not signed by a trusted CA")
    kill "d1"
    started_with[2], started_with[3] = "--control-ca", folder .. "/ca.pem"
    proxy.stop()
    proxy = start_proxy()
    start_daemon("d1", token)
    says("d1", "daemon: connected")
    apply [[return { on = { site = "berlin" }, { "generate", count = 3 }, { "stream", stream = "seen" } }]]
    helper.wait_until("its records", 20, function() return select(2, pulse("replay", "seen"):gsub("\n", "")) >= 3 end)
    assert.matches("daemon: connected", (pulse("daemon", "log", "d1")))
    assert.same({ "localhost:" .. port }, proxy.asked())
  end)
end)
