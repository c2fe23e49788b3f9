-- Checks that a graceful shutdown of the syslog and tcp sources stores the data that the kernel has already received.

local helper <const> = require "spec.support.helper"
local listening <const> = require "spec.support.listening_workflow"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local SOURCES <const> = { syslog = '{ "syslog", listen = "127.0.0.1:PORT" }',
  tcp = '{ "tcp", listen = "127.0.0.1:PORT", format = "syslog" }' }

describe("during a graceful shutdown on SIGTERM,", function()
  local function connect(source) return assert(stream.connect("127.0.0.1:" .. source.port)) end

  -- The process is suspended, so SIGTERM arrives while the data is still in the kernel's socket buffers.
  local function stop_and_count(source)
    source:signal "sigterm"
    local began_ns <const> = uv.hrtime()
    assert.equal(0, source:stop "sigcont")
    local stop_s <const> = (uv.hrtime() - began_ns) / 1e9
    assert.is_nil(source:said():find "are lost", source:said())
    local ran <const> = helper.run { "workflow", "run", source.folder .. "/in.lua", "--once" }
    assert.equal(0, ran.status, ran.err)
    return source:count(), stop_s
  end

  for name, step in pairs(SOURCES) do
    it(name .. " stores the data of connections not yet accepted, even if the client has closed them", function()
      local source <close> = listening.start(step)
      helper.pause(source.process)
      local open <close> = connect(source)
      assert(open:write "<13>a: open\n")
      for i = 1, 41 do
        local connection <close> = connect(source)
        assert(connection:write(("<13>a: message\n"):rep(i == 41 and 30000 or 10)))
      end
      assert.equal(30401, (stop_and_count(source)))
    end)
  end

  it("syslog either stores each queued UDP datagram or counts it as dropped", function()
    local source <close>, sender <const> = listening.start(SOURCES.syslog), uv.new_udp()
    helper.pause(source.process)
    sender:connect("127.0.0.1", source.port)
    for _ = 1, 10000 do assert(sender:try_send("<13>a: " .. ("x"):rep(1000), nil, nil)) end
    sender:close()
    local stored <const>, stop_s <const> = stop_and_count(source)
    local total <const> = stored + tonumber(source:said():match ".*%((%d+) in total%)" or 0)
    -- If the shutdown reaches its 2 s timeout, the last batch counts as lost even if it was partly stored, so the total
    -- may be too high.
    assert.equal(10000, stop_s < 2 and total or math.min(total, 10000))
  end)

  it("a client that never stops sending is disconnected, with a warning", function()
    local source <close> = listening.start(SOURCES.syslog)
    local connection <close> = connect(source)
    local sending <const> = task.start(function()
      while connection:write "<13>a: message\n" do task.sleep "1ms" end
    end)
    source:wait_count(1)
    assert.equal(0, source:stop "sigterm")
    sending:cancel()
    assert.matches("closed 1 connections that still had data", source:said())
  end)
end)
