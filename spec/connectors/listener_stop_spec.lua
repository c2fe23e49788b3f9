-- A graceful shutdown of the syslog and tcp sources stores what the kernel has already received.

local helper <const> = require "spec.support.helper"
local listening <const> = require "spec.support.listening_workflow"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local SOURCES <const> = { syslog = '{ "syslog", listen = "127.0.0.1:PORT" }',
  tcp = '{ "tcp", listen = "127.0.0.1:PORT", format = "syslog" }' }

describe("on SIGTERM", function()
  local function connect(source) return assert(stream.connect("127.0.0.1:" .. source.port)) end

  -- The source is paused, so the signal arrives while the data is still in the kernel.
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
    it(name .. " reads queued connections, whether they are closed or open", function()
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

  it("syslog stores or counts every datagram", function()
    local source <close>, sender <const> = listening.start(SOURCES.syslog), uv.new_udp()
    helper.pause(source.process)
    sender:connect("127.0.0.1", source.port)
    for _ = 1, 10000 do assert(sender:try_send("<13>a: " .. ("x"):rep(1000), nil, nil)) end
    sender:close()
    local stored <const>, stop_s <const> = stop_and_count(source)
    local total <const> = stored + tonumber(source:said():match ".*%((%d+) in total%)" or 0)
    -- A batch that is unconfirmed after two seconds counts as lost, although part of it may have been stored.
    assert.equal(10000, stop_s < 2 and total or math.min(total, 10000))
  end)

  it("a sender that never stops is disconnected, with a warning", function()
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
