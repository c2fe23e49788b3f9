local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local terminals = require "spec.support.terminal"

describe("pulse, when it runs Lua code,", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("prints the code's output and its return values", function()
    assert.same(
      { out = "hi\n2\t\"x\"\n", err = "", status = 0 },
      helper.pulse(node, { "-e", "print('hi') return 1 + 1, 'x'" }))
  end)

  it("exits with 2 and prints a Lua error on stderr", function()
    assert.same({ out = "", err = "pulse:1: no\n", status = 2 }, helper.pulse(node, { "-e", "error('no')" }))
  end)

  it("waits for child tasks, and fails with their errors", function()
    local spawn = "task.spawn(function() task.sleep '20ms' %s end)"
    assert.same({ out = "late\n", err = "", status = 0 },
      helper.pulse(node, { "-e", "local _ = " .. spawn:format("print 'late'") }))
    assert.equal("late\n1\n2\n", helper.pulse(node, {}, "local t = " .. spawn:format("print 'late'") .. "\n1\n2\n").out)
    local ran = helper.pulse(node, {}, "task.spawn(task.sleep, '1h')\n" .. spawn:format("error 'late'"))
    assert.equal(2, ran.status)
    assert.matches("stdin:2: late", ran.err)
    assert.equal(0, helper.pulse(node, { "-e", "keep(task.spawn(task.sleep, '1h')) return" }).status)
  end)

  it("fails when it cannot write its output", function()
    for _, words in ipairs { "-e 'print(1)'", "-e 1", "-e 1 --json", "-e '@all 1'", "--help", "--version", "nodes" } do
      local line = ("%s/bin/pulse --connect %s %s >/dev/full"):format(helper.build, node.socket, words)
      local ran = helper.run_program { "/bin/sh", "-c", line }
      assert.equal(2, ran.status, words)
      assert.matches("cannot write to standard output: No space left", ran.err)
    end
  end)

  it("rejects node:close(), which only the node's own program may call", function()
    assert.matches("only the program that opened this node", helper.pulse(node, { "-e", "node:close()" }).err)
  end)

  it("prints null as JSON if the first result is nil", function()
    assert.equal("null\n", helper.pulse(node, { "-e", "nil, nil, nil", "--json" }).out)
    assert.equal('"nil"\n', helper.pulse(node, { "-e", "'nil'", "--json" }).out)
    assert.equal('{"api-1":null}\n', helper.pulse(node, { "-e", "@all nil, 1", "--json" }).out)
  end)

  it("suggests a correction for common mistakes, such as a dot instead of a colon", function()
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts" }).status)
    for code, hint in pairs {
      ['mycel.carts.get("u:7")'] = "^call the method with a colon: mycel.carts:get",
      ['mycel.carts.put("u:7", "tea")'] = "^call the method with a colon: mycel.carts:put",
      ['print(1) nodosum.lock "x"'] = "call the method with a colon: nodosum:lock",
      top = "^to run a pulse command in the REPL, start it with a colon: type :top",
      quit = "^to leave pulse, type exit or press Ctrl%-D",
    } do
      assert.matches(hint, helper.pulse(node, { "-e", code }).err)
    end
    assert.equal("pulse:1: no\n", helper.pulse(node, { "-e", "local t = string.format('x') error('no')" }).err)
  end)

  it("fails when the code returns nil and a message", function()
    assert.equal(0, helper.pulse(node, { "-e", "assert(mycel:septum('seats', {})):put('12A', 'ann')" }).status)
    local conflict = "mycel.seats:put('12A', 'bob', { if_absent = true })"
    assert.same({ out = "", err = "version does not match (ECONFLICT)\n", status = 2 },
      helper.pulse(node, { "-e", conflict }))
    assert.same({ out = "api-1  version does not match (ECONFLICT)\n", err = "", status = 2 },
      helper.pulse(node, { "-e", "@all " .. conflict }))
    assert.equal(2, helper.pulse(node, { "-e", "io.open('/no/such/file')" }).status)
    assert.equal(0, helper.pulse(node, { "-e", "mycel.seats:get('absent')" }).status)
  end)

  it("reports errors as JSON with --json", function()
    for code, expected in pairs {
      ["nil, 'taken', 'ECONFLICT'"] = '{"code":"ECONFLICT","error":"taken"}\n',
      ["error('no')"] = '{"code":"ELUA","error":"pulse:1: no"}\n',
      ["error { why = 1 }"] = '{"code":"ELUA","error":"{ why = 1 }"}\n',
      ["@all nil, 'taken', 'ECONFLICT'"] = '{"api-1":{"code":"ECONFLICT","error":"taken"}}\n',
    } do
      local ran = helper.pulse(node, { "--json", "-e", code })
      assert.same({ expected, 2 }, { ran.out, ran.status })
    end
    local absent = helper.pulse({ socket = folder .. "/none.sock" }, { "-e", "1", "--json" })
    assert.same({ "string", 3 }, { type(json.decode(absent.out).error), absent.status })
    local command = helper.pulse(node, { "get", "nowhere", "k", "--json" })
    assert.same({ "", "ENOTFOUND", 2 }, { command.out, json.decode(command.err).code, command.status })
  end)

  it("shortens a large result, unless it is printed as JSON", function()
    local code = "local r = {} for i = 1, 200000 do r[i] = i end return r"
    local ran = helper.pulse(node, { "-e", code })
    assert.matches("^{\n  1,\n.*\n  200,\n  … 199800 more\n}\n$", ran.out)
    assert.same({ "the result was shortened; pass --json to print the whole value\n", 0 }, { ran.err, ran.status })
    assert.equal(1000, #json.decode(helper.pulse(node, { "-e", code:gsub("200000", "1000"), "--json" }).out))
  end)

  it("runs a file or a pipe as one script, and stops at the first error", function()
    local code = "#!/usr/bin/env pulse\nlocal prefix = 'tmp:'\nprint(prefix)\nerror('stop')\nprint('too far')\n"
    local path = helper.write(folder .. "/clean.lua", code)
    local shown = ":4: stop\n    4 | error('stop')\n"
    assert.same({ out = "tmp:\n", err = path .. shown, status = 2 }, helper.pulse(node, { path }))
    assert.same({ out = "tmp:\n", err = "stdin" .. shown, status = 2 }, helper.pulse(node, {}, code))
  end)

  it("runs no part of a script that has a syntax error", function()
    local ran = helper.pulse(node, {}, "print('first')\nif then end\n")
    assert.same({ "", 2 }, { ran.out, ran.status })
    assert.matches("^stdin:2: ", ran.err)
    assert.matches("cannot read the script: .*none.lua", helper.pulse(node, { folder .. "/none.lua" }).err)
  end)

  it("passes arguments to a script", function()
    local path = helper.write(folder .. "/echo.lua", "return { arg[1], select(2, ...) }")
    assert.equal('["a","--json"]\n', helper.pulse(node, { path, "a", "--json", "--", "--json" }).out)
  end)

  it("stops piped REPL input at the first error, unless -i is given", function()
    local input = "local x = 5\nx + 1\nerror('no')\nx + 2\n"
    assert.same({ out = "6\n", err = "pulse:1: no\n", status = 2 }, helper.pulse(node, {}, input))
    assert.same({ out = "6\n7\n", err = "pulse:1: no\n", status = 2 }, helper.pulse(node, { "-i" }, input))
  end)

  it("retains local variables between REPL inputs, and stores the last result in _", function()
    for input, expected in pairs {
      ["local n = 0 local function up() n = n + 1 end\nup() n = n + 10 up()\nn"] = "12\n",
      ["local a <const>, b = 1, 2 -- return\nlocal c <const> = 3\na + b + c"] = "6\n",
      ["local a = 'return' return 1\na"] = '1\n"return"\n',
      ["x = 1\nlocal x = x + 1\nx\nlocal x\nx"] = "2\nnil\n",
      ["local a = 1\nfunction f() a = a + 1 return a end\nlocal a = 7\nf()\na"] = "2\n7\n",
      ["g = 1 function h() return g end\nlocal g = 2\nh()\ng"] = "1\n2\n",
      ["do local inner = 1 end\ninner"] = "nil\n",
      ["6 * 7\nprint(_)\nfor _ in ipairs { 1 } do end\n_ + 1"] = "42\n42\n43\n",
      ["@all local far = 7\n@all far"] = "api-1  \napi-1  7\n",
    } do
      assert.same({ out = expected, err = "", status = 0 }, helper.pulse(node, { "-i" }, input))
    end
  end)

  it("shortens long strings and nested tables in the REPL", function()
    local ran = helper.pulse(node, { "-i" }, "('ä'):rep(50000)\n#_\n"
      .. "local t = {} for depth = 1, 7 do local up = {} for i = 1, 50 do up[i] = t end t = up end return t")
    assert.matches('ä" … 98000 more bytes\n100000\n', ran.out, 1, true)
    assert.is_true(#ran.out < 30000)
    assert.matches("the variable _ holds the whole value", ran.err, 1, true)
  end)

  it("accepts `help NAME` without parentheses or quotes", function()
    assert.matches("^Globals: ", helper.pulse(node, {}, "help\n").out)
    assert.equal(helper.pulse(node, { "-e", "help 'lock'" }).out, helper.pulse(node, {}, "help lock\n").out)
    assert.matches("^nodosum:lock%(", helper.pulse(node, {}, "help nodosum:lock\n").out)
  end)

  it("evaluates piped input one complete Lua statement at a time", function()
    local ran = helper.pulse(node, {}, "for i = 1, 2 do\n  print(i)\nend\nx = 5\nx + 1\n")
    assert.same({ out = "1\n2\n6\n", err = "", status = 0 }, ran)
    assert.equal(2, helper.pulse(node, {}, "nonsense(\n").status)
  end)
end)

describe("a resource that a pulse session creates", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  local function locked()
    local code = "local names = {} for i, lock in ipairs(nodosum:locks()) do names[i] = lock.name end return names"
    return helper.pulse(node, { "-e", code }).out
  end

  it("is released when the session ends, unless keep() is called", function()
    local function hold(name, kept)
      local code = kept and "lock = keep(assert(nodosum:lock('%s')))" or "assert(nodosum:lock('%s'))"
      assert.equal(0, helper.pulse(node, { "-e", code:format(name) }).status)
    end
    hold("lasting", true)
    hold("short")
    assert.equal(0, helper.pulse(node, {}, "mine = assert(nodosum:lock('mine'))\n").status)
    helper.wait_until("the locks to be free", 30, function() return locked() == '{ "lasting" }\n' end)
  end)

  it("is released when the session ends: a consumer, subscription, service, RPC function, candidacy or task", function()
    local begun = helper.pulse(node, { "-e", [[
      assert(cytoplasm:stream("kept", { subjects = { "kept.>" } })):consume("billing", print)
      assert(cytoplasm:subscribe("a.b", print))
      assert(hypha:advertise("http", { port = 80 }))
      assert(hypha:expose("shop.count", function() return 7 end))
      assert(nodosum:campaign("report"))
      rawset(node, "running", task.start(function() while true do task.sleep(60) end end))
      print(hypha:call("shop.count"), node.running.status)]] })
    assert.same({ "7\trunning\n", "" }, { begun.out, begun.err })
    helper.wait_until("all of it to end", 10, function()
      return helper.pulse(node, { "-e", [[
        local left = #hypha:services("http") + (hypha:call("shop.count") and 1 or 0)
        for _, row in ipairs(node:inspect("subscriptions")) do left = left + (row.subject == "a.b" and 1 or 0) end
        for _, row in ipairs(nodosum:leaders()) do left = left + (row.name == "report" and row.held_here and 1 or 0) end
        for _, part in ipairs(cytoplasm:stream("kept"):info()) do
          for _, group in ipairs(part.groups) do left = left + #group.members end
        end
        return left, node.running.status]] }).out == '0\t"cancelled"\n'
    end)
  end)

  it("such as a job worker takes no more jobs after the session has ended", function()
    assert.equal(0, helper.pulse(node, { "-e", "assert(jobs:work('mails', function() end))" }).status)
    helper.wait_until("the worker to end", 30, function()
      return not helper.pulse(node, { "-e", "node:inspect('subscriptions')" }).out:find("_jobs.mails", 1, true)
    end)
    assert.equal("20\n", helper.pulse(node, { "-e", [[
      local done = 0
      local _ <close> = assert(jobs:work("mails", function() done = done + 1 end))
      for i = 1, 20 do assert(jobs:push("mails", i)) end
      while #jobs:list("mails") > 0 do task.sleep "10ms" end
      return done]] }).out)
  end)
end)

describe("the REPL", function()
  local folder, node, terminal

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
    helper.pulse(node, { "septum", "create", "carts", "--hyphae", "2" })
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  local function begin()
    terminal = terminals.start(tostring(node.pid), (
      "LC_ALL=C.UTF-8 PULSE_HISTORY=%s/history %s/bin/pulse --connect %s; echo left with $?; sleep 60"):format(
        folder, helper.build, node.socket))
    terminal:await("api-1>")
  end

  before_each(begin)
  after_each(function() terminal:close() end)

  it("shows the connected node at startup, and exits on Ctrl-D", function()
    local version <const> = require("mycorrizal").version:match "^%d+%.%d+"
    terminal:await(("pulse v%s · shop/api-1 · 1 node · Raft leader: api-1"):format(version))
    terminal:press("C-d")
    terminal:await("left with 0")
  end)

  it("evaluates typed Lua code, and prints results and errors", function()
    terminal:type_line("mycel.carts:put('u:7', {items = 3})")
    terminal:type_line("mycel.carts:get('u:7').items + 1")
    terminal:await("\n4\n")
    terminal:type_line("error('boom')")
    terminal:await("pulse:1: boom")
  end)

  it("deletes a whole UTF-8 character on Backspace", function()
    terminal:type("#'xä")
    terminal:press("BSpace")
    terminal:type_line("y'")
    terminal:await("\n2\n")
  end)

  it("continues on the next line while a chunk is incomplete", function()
    terminal:type_line("for i = 1, 3 do")
    terminal:await("    ..")
    terminal:type_line("print('n' .. i)")
    terminal:type_line("end")
    terminal:await("n1\nn2\nn3\n")
  end)

  it("accepts a pasted line of 6,000 characters, and recalls it from the history", function()
    terminal:paste(("#'%s'\n"):format(("a"):rep(6000)), true)
    terminal:await("\n6000\napi-1>")
    terminal:press("Up")
    terminal:type_line(" + 1")
    terminal:await("\n6001\napi-1>")
    terminal:paste(("#[[\n%s]]\n"):format(("ä"):rep(5000)))
    terminal:await("\n10000\n")
  end)

  it("preserves tabs in pasted text", function()
    terminal:paste("'a\tb'\n", true)
    terminal:await('"a\\tb"\napi-1>')
    terminal:paste("([[id\tname\r\n\t\n\xff\t")
    terminal:type_line("]]):gsub('.', function(c) return c:byte() .. ' ' end)")
    terminal:await("105 100 9 110 97 109 101 10 9 10 255 9 ")
  end)

  it("runs a pasted multi-line method chain as one statement, and prints a newline in a key as an escape", function()
    terminal:paste('mycel.carts\n  :put("two\\nlines", "v")\n:scan carts two\n')
    terminal:await("two\\x0alines")
  end)

  it("completes septum and method names from the node with Tab", function()
    terminal:type("mycel.car")
    terminal:press("Tab")
    terminal:await("mycel.carts")
    terminal:type(":cou")
    terminal:press("Tab")
    terminal:await("mycel.carts:count")
    terminal:type("()")
    terminal:press("Enter")
    terminal:await("mycel.carts:count()\n")
  end)

  it("lists the candidates if a completion is ambiguous", function()
    terminal:type("math.m")
    terminal:press("Tab")
    terminal:await("max  maxinteger  min  mininteger  modf")
  end)

  it("interrupts running code on Ctrl-C, and continues", function()
    terminal:type_line(("io.open('%s/running', 'w'):close() while true do end"):format(folder))
    helper.wait_until("the loop to start", 30, function() return os.remove(folder .. "/running") end)
    terminal:press("C-c")
    terminal:await("cancelled")
    terminal:type_line("'still ' .. 'here'")
    terminal:await("still here")
  end)

  it("discards the current line on Ctrl-C", function()
    terminal:type_line("for i = 1, 3 do")
    terminal:await("    ..")
    terminal:press("C-c")
    terminal:await("^C")
    terminal:type_line("6 * 7")
    terminal:await("\n42\n")
  end)

  it("reconnects after the node restarts, and reports a lost variable instead of reading it as nil", function()
    terminal:type_line("local prefix = 'tmp:' return 'de' .. 'fined'")
    terminal:await("defined")
    helper.stop_node(node)
    terminal:type_line("'not' .. 'run'")
    terminal:await("reconnecting")
    terminal:press("C-c")
    terminal:await("entered was not run")
    terminal:type_line("mycel.carts:count(prefix)")
    node = helper.start_node(folder)
    terminal:await("reconnected to api-1")
    terminal:await("the variable 'prefix' was lost")
    terminal:type_line("prefix = 'a' return prefix .. 'gain'")
    terminal:await("again\"")
    assert.not_matches("notrun", terminal:screen())
  end)

  it("recalls input with secrets during the session, but omits it from the history file", function()
    for _, input in ipairs { "password = 'hunter2'", " x = 'hunter2'", "y = 'redis://:hunter2@db'" } do
      terminal:type_line(input)
    end
    terminal:type_line("'pub' .. 'lic'")
    terminal:await("public")
    local file <close> = assert(io.open(folder .. "/history"))
    local saved = file:read("a")
    assert.matches("pub", saved)
    assert.not_matches("hunter2", saved)
    terminal:press("Up")
    terminal:press("Up")
    terminal:type_line(" return #y")
    terminal:await("\n19\n")
  end)

  it("retains its history between sessions", function()
    terminal:type_line("'remem' .. 'bered'")
    terminal:await('"remembered"')
    terminal:press("C-d")
    terminal:await("left with 0")
    terminal:close()
    begin()
    terminal:press("Up")
    terminal:await("api-1> 'remem' .. 'bered'")
  end)
end)
