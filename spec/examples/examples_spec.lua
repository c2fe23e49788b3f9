-- Runs three instances of each example program, built against an installed library as a user would build it. Run by
-- `scripts/test install`; EXAMPLES names the directory of the programs.

local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"
local task <const> = require "mycorrizal.task"

local PROGRAMS <const> = os.getenv("EXAMPLES") or error("EXAMPLES is not set: run scripts/test install")

describe("the example program", function()
  local folder, before, running

  before_each(function()
    folder, before, running = helper.new_folder(), uv.cwd(), {}
    uv.chdir(folder) -- Nodes store their data in the working directory.
  end)

  after_each(function()
    for _, process in pairs(running) do process:kill("sigkill") end
    for _, process in pairs(running) do process:wait_end() end
    uv.chdir(before)
    helper.remove(folder)
  end)

  local function start(name)
    for i = 1, 3 do
      running[i] = helper.spawn({ PROGRAMS .. "/" .. name, tostring(i) }, { log = name .. i .. ".log" })
    end
  end

  local function kill(i)
    running[i]:kill("sigkill")
    running[i]:wait_end()
    running[i] = nil
  end

  describe("`web`", function()
    -- Sends `request` on a new connection. Returns the data received until `enough(text)` is true or the peer closes.
    local function talk(instance, request, enough)
      local socket <close> = setmetatable({ tcp = uv.new_tcp() }, { __close = function(self) self.tcp:close() end })
      local text = ""
      local failed = task.await(function(callback)
        return socket.tcp:connect("127.0.0.1", 8000 + instance, callback)
      end)
      if failed then return "" end
      socket.tcp:write(request)
      task.await(function(callback)
        return socket.tcp:read_start(function(_, chunk)
          text = text .. (chunk or "")
          if callback and (not chunk or enough(text)) then callback, enough = callback(), nil end
        end)
      end)
      return text
    end

    local function get(instance, cookie)
      local answer = talk(instance, ("GET / HTTP/1.1\r\nHost: x\r\nCookie: %s\r\n\r\n"):format(cookie or "a=b"),
        function(text) return text:find("\r\n\r\n.*\n") end)
      return tonumber(answer:match("^HTTP/1.1 (%d+)")), answer:match("\r\n\r\n(.*)\n"), answer:match("session=%x+")
    end

    it("shares sessions and a rate limit among its instances, even after one instance is killed", function()
      start "web"
      local cookie
      helper.wait_until("the first visit", 20, function()
        local status, _, session = get(1)
        cookie = session
        return status == 200
      end)
      assert.same({ 200, "visit 2, served by web-2", cookie }, { get(2, cookie) })
      kill(1)
      local status, text
      helper.wait_until("a visit after the death", 10, function()
        status, text = get(3, cookie)
        return status == 200
      end)
      assert.matches("^visit %d+, served by web%-3$", text)
      assert.is_true(tonumber(text:match("%d+")) >= 3)
      helper.wait_until("the limit", 20, function() return get(2 + math.random(0, 1)) == 429 end)
    end)

    it("delivers a WebSocket chat message from one instance to a client of another", function()
      start "web"
      helper.wait_until("the cluster", 20, function() return get(1) == 200 end)
      local upgrade = "GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        .. "Sec-WebSocket-Protocol: chat\r\nSec-WebSocket-Version: 13\r\n"
        .. "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
      local heard
      local reader = task.spawn(function()
        heard = talk(2, upgrade, function(text) return text:find("hello", 1, true) end)
      end)
      -- A WebSocket text frame of five bytes. The all-zero mask leaves the payload unchanged.
      helper.wait_until("the line", 10, function()
        talk(3, upgrade .. "\x81\x85\0\0\0\0hello", function(text) return text:find("hello", 1, true) end)
        return heard
      end)
      reader:join()
      assert.matches("\x81\x05hello", heard, 1, true)
    end)
  end)

  it("`notes` shares notes among its libevent-based instances, and elects a new leader if the leader stops", function()
    local function curl(instance, path, ...)
      local url <const> = ("http://127.0.0.1:%d%s"):format(8100 + instance, path)
      return helper.run_program({ "curl", "--silent", "--noproxy", "*", "--write-out", "|%{http_code}", url, ... }).out
    end
    local function find_leader()
      for instance in pairs(running) do
        if curl(instance, "/"):find "^leader" then return instance end
      end
    end
    start "notes"
    for instance = 1, 3 do
      helper.wait_until("the service", 30, function() return curl(instance, "/"):find "|200$" end)
    end
    assert.matches("|404$", curl(1, "/shopping"))
    assert.equal("|200", curl(1, "/shopping", "--request", "PUT", "--data", "tea"))
    assert.equal("tea|200", curl(2, "/shopping"))
    helper.wait_until("the change", 10, function() return curl(3, "/"):find "last change: /shopping" end)

    local first <const> = helper.wait_until("a leader", 20, find_leader)
    local stopped <const> = running[first]
    running[first] = nil
    stopped:kill("sigterm")
    stopped:wait_end()
    assert.equal(0, stopped.status)
    assert.equal("tea|200", curl(helper.wait_until("another leader", 20, find_leader), "/shopping"))
  end)

  it("`scheduler` continues its daily job on another instance after the leader is killed", function()
    start "scheduler"
    local function last(instance)
      local process = running[instance]
      local day = process and process.out:match("closed day (%d+) in epoch %x+\n$")
      return tonumber(day)
    end
    local function leader() return last(1) and 1 or last(2) and 2 or last(3) and 3 end
    local first = helper.wait_until("a day", 20, leader)
    local day = last(first)
    kill(first)
    local second = helper.wait_until("a day of another", 10, leader)
    assert.is_true(last(second) >= day + 1 and last(second) <= day + 3)
  end)
end)
