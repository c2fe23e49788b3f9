local client = require "pulse.client"
local frame = require "mycorrizal.io.admin_frame"
local helper = require "spec.support.helper"
local platform = require "mycorrizal.io.platform"
local stream = require "mycorrizal.io.socket"
local task = require "mycorrizal.task"
local uv = require "luv"

describe("the admin server", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, { admin = "127.0.0.1:0" })
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function connect()
    local connected = assert(client.connect(node.socket))
    return setmetatable({}, { __index = connected, __close = function() connected:close() end })
  end

  it("listens on a socket that only its user may open, and on TCP", function()
    -- A named pipe has an ACL instead of a mode, which the C tests check.
    if not platform.is_windows then assert.equal(tonumber("600", 8), uv.fs_stat(node.socket).mode & 511) end
    local connected = assert(client.connect(node.admin))
    assert.equal("here", assert(connected:request({ op = "hello" })).name)
    connected:close()
  end)

  it("responds to a request that reaches its time limit while the reply is being sent", function()
    local other = helper.new_folder()
    local process = helper.start_node(other)
    finally(function()
      helper.stop_node(process)
      helper.remove(other)
    end)
    local connected = assert(client.connect(process.socket))
    -- The loop starts when the server sets the reply's field `done`.
    assert(connected:request { op = "eval", code = [[
      require("mycorrizal.admin.requests").hello = function()
        return setmetatable({}, { __newindex = function() while true do end end })
      end]] })
    local _, message = task.deadline(10, connected.request, connected, { op = "hello", limit = 0.05 })
    connected:close()
    assert.equal("the request exceeded its time limit and was cancelled", message)
  end)

  it("does not mistake a TCP client for a Unix socket client if the connection is reset before accept", function()
    local from
    local listener = assert(stream.listen("127.0.0.1:0", function(accepted)
      from = accepted.from
      accepted:close()
    end))
    finally(function() listener:close() end)
    -- The client is another process, so that this loop cannot accept the connection until the client has exited.
    local script = helper.write(folder .. "/reset.lua", ([[
      local tcp = require("luv").new_tcp()
      require("mycorrizal.task").await(tcp.connect, tcp, "127.0.0.1", %s)
      assert(tcp:close_reset())
      io.open(arg[1], "w"):close()]]):format(listener.address:match "%d+$"))
    local resetting = helper.spawn { helper.build .. "/bin/mycorrizal", "lua", script, folder .. "/reset" }
    local deadline = os.time() + 30
    while not uv.fs_stat(folder .. "/reset") and os.time() < deadline do uv.sleep(10) end
    assert.equal(0, resetting:wait_end(), resetting.err)
    assert.not_equal("socket", helper.wait_until("the connection", 10, function() return from end))
  end)

  it("evaluates expressions and statements, and returns their printed output", function()
    local connected <close> = connect()
    local printed = {}
    local reply = assert(connected:request({ op = "eval", code = "print('a', 1) return 1 + 1, {x = 1}" }, function(part)
      printed[#printed + 1] = part.out
    end))
    assert.equal("2\t{ x = 1 }", reply.text)
    assert.same({ "a\t1\n" }, printed)
    assert.equal("3", assert(connected:request({ op = "eval", code = "1 + 2" })).text)
  end)

  it("keeps the variables of each session separate", function()
    local one <close> = connect()
    local two <close> = connect()
    assert(one:request({ op = "eval", code = "mine = 7" }))
    assert.equal("7", assert(one:request({ op = "eval", code = "mine" })).text)
    assert.equal("nil", assert(two:request({ op = "eval", code = "mine" })).text)
    assert.is_nil(rawget(_G, "mine"))
  end)

  it("buffers what a session's handlers print, and returns it with the session's next evaluation", function()
    local connected <close> = connect()
    local heard = false
    local _ <close> = assert(node.cytoplasm:subscribe("noise.done", function() heard = true end))
    assert(connected:request({ op = "eval", code = [[
      noise = cytoplasm:subscribe("noise", function(msg)
        print(msg.data)
        cytoplasm:publish("noise.done", "")
      end)
    ]] }))
    assert(node.cytoplasm:publish("noise", "knock"))
    helper.wait_until("the handler", 20, function() return heard end)
    local printed = {}
    assert(connected:request({ op = "eval", code = "print('here')" }, function(part)
      printed[#printed + 1] = part.out
    end))
    assert.same({ "knock\n", "here\n" }, printed)
  end)

  it("lets evaluated code make blocking calls, such as put and get", function()
    local connected <close> = connect()
    local code = "local s = mycel:septum('evals', {kind = 'cache', hyphae = 2}) s:put('k', {1}) return s:get('k')"
    assert.matches("^{ 1 }", assert(connected:request({ op = "eval", code = code })).text)
  end)

  it("returns the message of a runtime or syntax error in evaluated code", function()
    local connected <close> = connect()
    local reply, message, code = connected:request({ op = "eval", code = "error('boom')" })
    assert.is_nil(reply)
    assert.equal("pulse:1: boom", message)
    assert.equal("ELUA", code)
    local _, syntax = connected:request({ op = "eval", code = "1 +" })
    assert.matches("unexpected symbol", syntax)
  end)

  it("serves other clients while one client's code loops, and aborts that code at its limit", function()
    local looping <close> = connect()
    local other <close> = connect()
    local runaway = task.spawn(function()
      return looping:request({ op = "eval", code = "_G.node.spec_loops = true while true do end", limit = 0.3 })
    end)
    helper.wait_until("the loop", 20, function()
      return assert(other:request({ op = "eval", code = "rawget(node, 'spec_loops')" })).text == "true"
    end)
    assert.equal("4", assert(other:request({ op = "eval", code = "2 + 2" })).text)
    local reply, message, code = runaway:join()
    assert.is_nil(reply)
    assert.matches("exceeded its time limit", message)
    assert.equal("ETIMEDOUT", code)
  end)

  it("aborts an evaluation that sleeps beyond its time limit", function()
    local connected <close> = connect()
    local _, _, code = connected:request({ op = "eval", code = "task.sleep(60)", limit = 0.05 })
    assert.equal("ETIMEDOUT", code)
  end)

  it("cancels a client's requests when it disconnects", function()
    local connected <close> = connect()
    local asked = task.spawn(function()
      return connected:request({ op = "eval", code = "_G.node.spec_ended = false local _ <close> = setmetatable({}, "
        .. "{__close = function() _G.node.spec_ended = true end}) task.sleep(60)" })
    end)
    local other <close> = connect()
    local function ended(text)
      return assert(other:request({ op = "eval", code = "rawget(node, 'spec_ended')" })).text == text
    end
    helper.wait_until("the beginning", 20, function() return ended("false") end)
    connected:close()
    asked:join()
    helper.wait_until("the end", 20, function() return ended("true") end)
  end)

  it("rejects os.exit in evaluated code", function()
    local connected <close> = connect()
    local _, message = connected:request({ op = "eval", code = "os.exit(1)" })
    assert.matches("os.exit would stop the node", message)
  end)

  it("offers tab completion for globals, methods, options, septa and queues", function()
    assert(node.mycel:septum("completed", { kind = "cache", hyphae = 2 }))
    local connected <close> = connect()
    local function complete(text) return assert(connected:request({ op = "complete", text = text })) end
    local septa = complete("1, mycel.comp")
    assert.same({ 10, { "completed" } }, { septa.start, septa.names })
    assert.same({ "nodosum" }, complete("nodos").names)
    assert.same({ "subscribe" }, complete("cytoplasm:subs").names)
    assert.same({}, complete("nothing.here.").names)
    assert.same({ "format" }, complete("string.form").names)
    assert.same({ "if_absent" }, complete('mycel.completed:put("(", { a = 1 }, { ttl = f(1), if_a').names)
    assert.same({ "reason" }, complete('nodosum:rollback_policy("x", { re').names)
    assert.same({ "nodosum" }, complete('mycel.completed:put("k", { nodos').names)
    assert(node.jobs:push("compose", "x"))
    assert.same({ "compose" }, complete('jobs:list("comp').names)
  end)

  it("responds to a malformed frame with an error, and disconnects", function()
    local wrong = {
      "\0\0\0\4none", "\xff\xff\xff\xff", "GET / HTTP/1.1\r\n\r\n", (string.pack(">s4", "\x93\1\2\3")),
      assert(frame.encode({ op = "eval" })), assert(frame.encode({ id = "x", op = "eval" })),
      string.pack(">s4", "\x80\x80"),
    }
    for _, bytes in ipairs(wrong) do
      local raw = assert(stream.connect(node.socket))
      assert(raw:write(bytes))
      local reader = frame.reader()
      local answer = task.deadline(20, function()
        while true do
          local chunk = raw:read()
          if not chunk then return nil end
          reader:feed(chunk)
          local message = reader:next()
          if message then return message end
        end
      end)
      assert.is_string(answer and answer.error, ("%q"):format(bytes))
      assert.is_nil((task.deadline(20, raw.read, raw)))
      raw:close()
    end
  end)

  it("rejects unknown requests, and keeps the connection open", function()
    local connected <close> = connect()
    local _, _, code = connected:request({ op = "dance" })
    assert.equal("ENOTSUP", code)
    assert.equal("1", assert(connected:request({ op = "eval", code = "1" })).text)
  end)

  it("limits the number of connections", function()
    local many = {}
    for i = 1, 70 do many[i] = stream.connect(node.socket) end
    local function refused()
      local count = 0
      for i = 1, 70 do
        if many[i].intake.ended or many[i].intake.size > 0 then count = count + 1 end
      end
      return count
    end
    helper.wait_until("connections beyond the limit to be refused", 20, function() return refused() >= 6 end)
    for i = 1, 70 do many[i]:close() end
    helper.wait_until("room", 20, function()
      local connected = client.connect(node.socket)
      local reply = connected and connected:request({ op = "hello" })
      if connected then connected:close() end
      return reply
    end)
  end)

  it("refuses to listen on a public address", function()
    local opened, message, code = require("mycorrizal").open {
      name = "open", data = folder .. "/open.myco", admin = "0.0.0.0:0",
    }
    assert.is_nil(opened)
    assert.matches("only loopback addresses and Unix sockets are allowed", message)
    assert.is_truthy(code)
  end)
end)
