-- Tests what a script may load and call, and what happens to its work in progress when it is reloaded.

local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local script, folder, node

local function eval(code) return script:eval(code) end
local function await(code) return script:await(code) end
local function write(body, stop) script:write(body, stop) end
local function reload(body, stop) script:reload(body, stop) end
local function ask(subject, data) return script:ask(subject, data) end

local function open(body, stop)
  script:open(body, stop)
  node = script.node
end

local EVALUATE <const> = [[node.cytoplasm:subscribe("run", function(msg) return assert(load(msg.data))(node) end)]]

describe("an application script", function()
  before_each(function()
    script = require("spec.support.script").new()
    folder, node = script.folder, nil
  end)
  after_each(function() script:close() end)

  describe("that is reloaded", function()
    -- critical() holds a lock until the test lets it continue, which happens after the next version has started.
    local CRITICAL <const> = [[
      local signals = assert(node.mycel:septum("signals", { kind = "durable", hyphae = 1 }))
      local function critical()
        local lock <close> = assert(node.nodosum:lock "account")
        assert(signals:put("entered", true))
        repeat task.sleep "5ms" until signals:get "continue"
        assert(signals:put("was_held", lock.held))
        return "done"
      end
      local function announce(address) assert(signals:put("address", address)) end
    ]]
    local SERVER <const> = [[
      local server = state or assert(require("mycorrizal.http").serve { listen = "127.0.0.1:0" })
      state = server
      announce(server.address)
    ]]
    local function get(signals) return assert(http.request("GET", "http://" .. signals:get "address")).body end
    local function request() return ask "work" end
    local function publish() return node.cytoplasm:publish("work", "") and "done" end
    local CALLERS <const> = {
      ["a subscription's handler"] = { [[node.cytoplasm:subscribe("work", critical)]], request },
      ["a task that replies later"] = { [[node.cytoplasm:subscribe("work", function(msg)
        task.start(function() msg:respond(critical()) end)
      end)]], request },
      ["a task that a handler has started"] = {
        [[node.cytoplasm:subscribe("work", function() task.start(critical) end)]], publish,
      },
      ["a timer's task that replies later"] = { [[node.cytoplasm:subscribe("work", function(msg)
        require("mycorrizal.io.loop").after(1, function() task.start(function() msg:respond(critical()) end) end)
      end)]], request },
      ["a background task"] = { [[task.spawn(critical)]], function() return "done" end },
      ["a job"] = { [[node.jobs:work("work", critical)]], function() return node.jobs:push("work", "") and "done" end },
      ["a watch's handler"] = {
        [[signals:watch("work", critical)]], function(signals) return signals:put("work", "") and "done" end,
      },
      ["an HTTP handler"] = {
        SERVER .. [[server:route("GET", "/", function() return { body = critical() } end)]], get,
      },
      ["a deferred HTTP response"] = { SERVER .. [[server:route("GET", "/", function()
        return { later = function(reply)
          task.start(function()
            local body = critical()
            reply(function() return { body = body } end)
          end)
        end }
      end)]], get },
      ["a connection's task"] = {
        [[announce(require("mycorrizal.io.socket").listen("127.0.0.1:0", function(stream)
          task.start(function() stream:write(critical()) end)
        end).address)]],
        function(signals)
          local stream <close> = assert(socket.connect((signals:get "address")))
          return stream:read()
        end,
      },
    }

    for name, caller in pairs(CALLERS) do
      it("lets " .. name .. " keep its lock and finish its work", function()
        open(name:find "HTTP" and CRITICAL .. caller[1] or "", "return state")
        eval [[require("mycorrizal.modules.retire").DRAIN_MS = 20
          require("mycorrizal.util.session_resources").GRACE_MS = 30000]]
        reload(CRITICAL .. caller[1], "return state")
        local signals <const> = assert(node.mycel:septum "signals")
        local call <const> = task.spawn(caller[2], signals)
        helper.wait_until("the critical section", 20, function() return signals:get "entered" end)
        reload("", "return state")
        assert.equal("EBUSY", select(3, node.nodosum:lock("account", { wait = 0 })))
        assert(signals:put("continue", true))
        assert.equal("done", (call:join()))
        assert.is_true(helper.wait_until("its end", 20, function() return signals:get "was_held" end))
      end)
    end

    it("first lets a background task reply to the requests that the old version has received", function()
      open [[
        local pending = {}
        node.cytoplasm:subscribe("work", function(msg) pending[#pending + 1] = msg end)
        task.spawn(function()
          repeat task.sleep "5ms" until node.modules.app.run.is_ending
          task.sleep "50ms"
          for _, msg in ipairs(pending) do msg:respond "done" end
        end)]]
      local call <const> = task.spawn(request)
      reload ""
      assert.equal("done", (call:join()))
    end)

    it("continues its watch without a missed or repeated change", function()
      local body <const> = [[
        state = state or {}
        assert(assert(node.mycel:septum("keys", { kind = "durable", hyphae = 4 })):watch("", function(event)
          task.sleep "1ms"
          state[#state + 1] = event.key or event.kind
        end))
        node.cytoplasm:subscribe("seen", function() return state end)]]
      open(body, "task.sleep '50ms' return state")
      local keys <const>, count, is_done = assert(node.mycel:septum "keys"), 0, false
      local writer <const> = task.spawn(function()
        while not is_done do
          count = count + 1
          assert(keys:put(tostring(count), ""))
          task.sleep "4ms"
        end
      end)
      write(body .. " error 'this version fails'")
      await "node.modules.app.reload_error ~= nil"
      reload(body, "return state")
      is_done = true
      writer:join()
      local seen <const> = helper.wait_until("all changes", 20, function()
        local list <const> = assert(ask "seen")
        return #list >= count and list
      end)
      table.sort(seen, function(a, b) return tonumber(a) < tonumber(b) end)
      for i, key in ipairs(seen) do assert.equal(tostring(i), key) end
    end)

    it("delivers a watch's unhandled changes to the new version, which resumes from the watch's token", function()
      local body <const> = [[
        state = state or { count = 0 }
        local keys = assert(node.mycel:septum("keys", { kind = "durable", hyphae = 1 }))
        local watch = assert(keys:watch("", function()
          state.count = state.count + 1
          while node.modules.app.loads == 1 do task.sleep "1ms" end
        end, { from = state.token }))
        node.cytoplasm:subscribe("count", function() return state.count end)]]
      open(body, "state.token = watch:token() return state")
      eval [[require("mycorrizal.modules.retire").DRAIN_MS = 20]]
      assert(assert(node.mycel:septum "keys"):put_many { a = "", b = "", c = "" })
      helper.wait_until("the first change", 20, function() return ask "count" == 1 end)
      reload(body)
      helper.wait_until("the other changes", 20, function() return ask "count" == 3 end)
    end)

    it("lets a task that holds a lock finish its critical section once, and cancels the other tasks", function()
      open [[
        node.counts = { ticks = 0, begun = 0, finished = 0 }
        task.spawn(function() while true do node.counts.ticks = node.counts.ticks + 1 task.sleep "1ms" end end)
        task.spawn(function()
          while true do
            local _ <close> = assert(node.nodosum:lock "account")
            node.counts.begun = node.counts.begun + 1
            repeat task.sleep "1ms" until node.counts.may_finish
            task.sleep "1ms"
            node.counts.finished = node.counts.finished + 1
          end
        end)]]
      await "node.counts.begun == 1"
      reload ""
      local ticks <const> = eval "node.counts.ticks"
      eval "node.counts.may_finish = true"
      assert(node.nodosum:lock("account", { wait = "20s" })):unlock()
      assert.same({ ticks = ticks, begun = 1, finished = 1, may_finish = true }, eval "node.counts")
    end)

    it("replaces the routes of the HTTP server that its versions share, "
      .. "unless the new version fails to start", function()
      local function version(text, limit)
        return SERVER:gsub("announce.*", "") .. ([[
          node.cytoplasm:subscribe("address", function() return server.address end)
          assert(server:route("POST", "/:%s", { body = %d }, function() return { body = %q } end))
        ]]):format(text, limit, text)
      end
      open(version("one", 2), "return state")
      local url <const> = "http://" .. ask "address" .. "/name"
      local function post(body) return assert(http.request("POST", url, body)) end
      reload(version("two", 10), "return state")
      assert.equal("two", post("12345").body)
      write(version("three", 2) .. " error 'this version fails'")
      await "node.modules.app.reload_error ~= nil and node.modules.app.status == 'running'"
      assert.equal("two", post("12345").body)
    end)

    it("keeps a subscription open while an old version's HTTP route uses it, until that route is replaced", function()
      local function version(name, has_route)
        return SERVER:gsub("announce.*", "") .. ([[
          local subscription = assert(node.cytoplasm:subscribe("%s", function() return "open" end))
          local large = table.pack(("x"):rep(30000):byte(1, -1))
          local function get() return { body = tostring(subscription.missed + #large) } end
          if %s then assert(server:route("GET", "/", get)) end
        ]]):format(name, has_route)
      end
      local function is_closed(name) return select(3, node.cytoplasm:request(name, "")) == "ENORESPONDERS" end
      open(version("one", true), "return state")
      reload(version("two", false), "return state")
      assert.equal("open", ask "one")
      reload(version("three", true), "return state")
      helper.wait_until("the first subscription to close", 20, function() return is_closed "one" end)
      reload(version("four", true), "return state")
      helper.wait_until("the third subscription to close", 20, function() return is_closed "three" end)
      assert.equal("open", ask "four")
    end)

    it("is restarted, and the error is reported, if the module supervisor fails during the reload", function()
      open(EVALUATE, "return {}")
      eval [[local name = "mycorrizal.modules.state_resources"
        package.loaded[name] = function() package.loaded[name] = nil error "a planted error" end]]
      write(EVALUATE .. " ")
      assert.matches("a planted error", await "node.modules.app.error")
      helper.wait_until("the restart", 20, function() return ask("run", "return 1") == 1 end)
    end)

    it("keeps its additions to the standard libraries if the new version fails", function()
      open("function string.mark() return 'old' end " .. EVALUATE)
      helper.write(folder .. "/app.lua", "function string.mark() return 'new' end error 'this version fails'")
      await "node.modules.app.error"
      assert.equal("old", (ask("run", "return (''):mark()")))
    end)

    it("closes its libuv handles and what their callbacks opened, except those stored in the script's state", function()
      open([[
        local uv = require "luv"
        local function tick(subject)
          local timer = uv.new_timer()
          timer:start(1, 5, function() node.cytoplasm:publish(subject, "") end)
          return timer
        end
        tick "lost"
        uv.new_timer():start(1, 0, function()
          node.cytoplasm:subscribe("nested", function() return true end)
          error "an error in a callback"
        end)
        uv.fs_stat(".", function() tick "lost" end)
        state = { tick "kept" }]], "return state")
      helper.wait_until("the callback", 20, function() return ask "nested" end)
      reload("", "return state")
      local counts <const> = { kept = 0, lost = 0 }
      local _ <close> = assert(node.cytoplasm:subscribe("*", function(msg)
        counts[msg.subject] = (counts[msg.subject] or 0) + 1
      end))
      helper.wait_until("the kept timer", 20, function() return counts.kept > 5 end)
      assert.equal(0, counts.lost)
      assert.is_nil((node.cytoplasm:request("nested", "", { timeout = "100ms" })))
    end)

    it("can require a file in its directory, and is reloaded again when that file changes", function()
      helper.write(folder .. "/shared.lua", "return 'one'")
      open [[local word = require "shared" node.cytoplasm:subscribe("word", function() return word end)]]
      assert.equal("one", (ask "word"))
      helper.write(folder .. "/shared.lua", "return 'two'")
      helper.wait_until("the new word", 20, function() return ask "word" == "two" end)
    end)
  end)

  it("has the standard Lua globals, and can load C libraries #unix_tools", function()
    open(EVALUATE)
    assert.same({ "function", "function", "function", "[1]" }, (assert(ask("run", [[
      assert(debug.traceback "here" and collectgarbage "count" > 0 and require "string" == string)
      return { type(dofile), type(loadfile), type(warn), require("cjson").encode { 1 } }]]))))
    assert.matches("module 'absent' not found", select(2, ask("run", "require 'absent'")))
  end)

  it("gets a clear error if a C library needs Lua symbols that the program does not export #unix_tools", function()
    local source <const> = helper.write(folder .. "/foreign.c",
      "int lua_hidden(void); int luaopen_foreign(void) { return lua_hidden(); }")
    assert.equal(0, helper.run_program { "cc", "-shared", "-fPIC", "-o", folder .. "/foreign.so", source }.status)
    open(EVALUATE)
    local _, message <const> = ask("run", ("package.cpath = %q require 'foreign'"):format(folder .. "/?.so"))
    assert.matches("'foreign', because this program does not export Lua's functions: link it to", message)
  end)

  it("cannot stop the node's event loop or reconfigure its garbage collector", function()
    open(EVALUATE)
    for _, call in ipairs { "run()", "stop()", "walk(print)", "loop_close()", "chdir '/'", "loop_configure()" } do
      assert.matches("belongs to the node", select(2, ask("run", "require('luv')." .. call)))
    end
    for _, option in ipairs { "stop", "generational", "incremental" } do
      assert.matches("belong to the node", select(2, ask("run", ("collectgarbage %q"):format(option))))
    end
  end)

  it("does not change the node's random numbers by calling math.randomseed", function()
    open(EVALUATE)
    local function draw_in_library()
      assert(ask("run", "math.randomseed(1) return true"))
      return eval "package.loaded.math.random(0)"
    end
    assert.not_equal(draw_in_library(), draw_in_library())
    math.randomseed(1)
    assert.equal(math.random(0), (ask("run", "math.randomseed(1) return math.random(0)")))
    math.randomseed()
  end)

  it("can catch an error with pcall at a call depth of 6,000", function()
    open(EVALUATE)
    assert.equal("caught", (ask("run", [[
      local function descend(depth)
        if depth > 0 then return (descend(depth - 1)) end
        return (select(2, pcall(error, "caught", 0)))
      end
      return descend(6000)]])))
  end)

  it("that failed before the cluster was ready is restarted once the cluster is ready", function()
    helper.write(folder .. "/app.lua", [[return { start = function(node)
      assert(node:ready "10ms")
      return { stop = function() end }
    end }]])
    node = assert(require("mycorrizal").open {
      name = "a", data = folder .. "/a", listen = "127.0.0.1:0", expect = 2, log_level = "off",
      config = ("return { modules = { %q } }"):format(folder .. "/app.lua"),
    })
    script.node = node
    await "node.modules.app.status == 'failed'"
    local _ <close> = helper.open_node(folder, { name = "b", data = folder .. "/b", expect = 2, join = node.listen })
    await "node.modules.app.status == 'running' and not node.modules.app.error"
  end)

  it("prevents the node from starting if another script has the same file name", function()
    write ""
    assert(require("luv").fs_mkdir(folder .. "/other", 448))
    local other <const> = helper.write(folder .. "/other/app.lua", helper.read(folder .. "/app.lua"))
    local refused <const> = helper.run {
      "run", "--data", folder .. "/n", "--listen", "127.0.0.1:0", "--script", folder .. "/app.lua", "--script", other,
    }
    assert.equal(1, refused.status)
    assert.matches("other/app.lua both have the name app", refused.err)
  end)
end)
