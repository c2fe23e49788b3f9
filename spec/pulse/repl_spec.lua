local helper = require "spec.support.helper"
local task = require "mycorrizal.task"
local terminals = require "spec.support.terminal"

describe("pulse -e", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("writes results and what was printed", function()
    assert.same(
      { out = "hi\n2\t\"x\"\n", err = "", status = 0 },
      helper.pulse(node, { "-e", "print('hi') return 1 + 1, 'x'" }))
  end)

  it("fails with the message on stderr", function()
    assert.same({ out = "", err = "pulse:1: no\n", status = 2 }, helper.pulse(node, { "-e", "error('no')" }))
  end)

  it("says what was perhaps meant", function()
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts" }).status)
    for code, hint in pairs {
      ['mycel.carts.get("u:7")'] = "^call the method with a colon: mycel.carts:get",
      ['mycel.carts.put("u:7", "tea")'] = "^call the method with a colon: mycel.carts:put",
      ['print(1) nodosum.lock "x"'] = "call the method with a colon: nodosum:lock",
      top = "^to run the pulse command, type :top",
      quit = "^to leave pulse, type exit or press Ctrl%-D",
    } do
      assert.matches(hint, helper.pulse(node, { "-e", code }).err)
    end
    assert.equal("pulse:1: no\n", helper.pulse(node, { "-e", "local t = string.format('x') error('no')" }).err)
  end)

  it("evaluates the lines of a pipe, whole chunks at a time", function()
    local ran = helper.pulse(node, {}, "for i = 1, 2 do\n  print(i)\nend\nx = 5\nx + 1\n")
    assert.same({ out = "1\n2\n6\n", err = "", status = 0 }, ran)
    assert.equal(2, helper.pulse(node, {}, "nonsense(\n").status)
  end)
end)

describe("what was made in pulse", function()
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

  it("ends with the session that took it, unless it is to be kept", function()
    local function hold(name, kept)
      local code = kept and "lock = keep(assert(nodosum:lock('%s')))" or "assert(nodosum:lock('%s'))"
      assert.equal(0, helper.pulse(node, { "-e", code:format(name) }).status)
    end
    hold("lasting", true)
    hold("short")
    assert.equal(0, helper.pulse(node, {}, "mine = assert(nodosum:lock('mine'))\n").status)
    helper.wait_until("the locks to be free", 5, function() return locked() == '{ "lasting" }\n' end)
  end)

  it("ends, whatever it is: handlers, offers, functions, tasks", function()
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
        for _, part in ipairs(cytoplasm:stream("kept"):look()) do
          for _, group in ipairs(part.groups) do left = left + #group.members end
        end
        return left, node.running.status]] }).out == '0\t"cancelled"\n'
    end)
  end)

  it("takes no job once its session is over", function()
    assert.equal(0, helper.pulse(node, { "-e", "assert(jobs:work('mails', function() end))" }).status)
    helper.wait_until("the worker to end", 5, function()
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

describe("the conversation", function()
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

  it("begins by saying who answers, and ends with Ctrl-D", function()
    terminal:await("pulse v0.1 · shop/api-1 · 1 node · Raft leader: api-1")
    terminal:press("C-d")
    terminal:await("left with 0")
  end)

  it("evaluates what is typed", function()
    terminal:type_line("mycel.carts:put('u:7', {items = 3})")
    terminal:type_line("mycel.carts:get('u:7').items + 1")
    terminal:await("\n4\n")
    terminal:type_line("error('boom')")
    terminal:await("pulse:1: boom")
  end)

  it("deletes characters, not bytes", function()
    terminal:type("#'xä")
    terminal:press("BSpace")
    terminal:type_line("y'")
    terminal:await("\n2\n")
  end)

  it("goes on in the next line while a chunk is not whole", function()
    terminal:type_line("for i = 1, 3 do")
    terminal:await("    ..")
    terminal:type_line("print('n' .. i)")
    terminal:type_line("end")
    terminal:await("n1\nn2\nn3\n")
  end)

  it("completes names of the node", function()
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

  it("shows the names when there are several", function()
    terminal:type("math.m")
    terminal:press("Tab")
    terminal:await("max  maxinteger  min  mininteger  modf")
  end)

  it("ends what runs at Ctrl-C, and goes on", function()
    terminal:type_line("while true do end")
    task.sleep("300ms")
    terminal:press("C-c")
    terminal:await("cancelled")
    terminal:type_line("'still ' .. 'here'")
    terminal:await("still here")
  end)

  it("gives up a line at Ctrl-C", function()
    terminal:type_line("for i = 1, 3 do")
    terminal:await("    ..")
    terminal:press("C-c")
    terminal:await("^C")
    terminal:type_line("6 * 7")
    terminal:await("\n42\n")
  end)

  it("remembers lines from one conversation to the next", function()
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
