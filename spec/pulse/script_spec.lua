-- Tests edge cases in which pulse must not silently change the meaning of a script or command.
local helper = require "spec.support.helper"

describe("pulse", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("honours `return` and continuation lines when it evaluates piped input statement by statement", function()
    for input, expected in pairs {
      ["local dry = true\nif dry then print 'dry' return end\nprint 'deleted'\n1\n"] = "dry\n",
      ["local n = 3\nif n > 3 then return end\nprint 'deleted'\n\nn -- the count\n-- done\n"] = "deleted\n3\n",
      ["local function f(...) if ... then return 1 end end -- return\nf(1)\n#'return'\n"] = "1\n6\n",
      ["return 1\nreturn 2\n"] = "1\n2\n",
      ["local price = 10\n  -- discount\n  - 3\nprice\n"] = "7\n",
      ["local s = 'a'\n.. 'b'\nlocal t = s\n  :upper()\nt\n"] = '"AB"\n',
      ["x = 5\n-x\nx\n"] = "-5\n5\n",
    } do
      assert.same({ out = expected, err = "", status = 0 }, helper.pulse(node, {}, input))
    end
    for _, input in ipairs { "1\nif true then return end\nprint 'deleted'\n", "do return end\n:members\n" } do
      local ran = helper.pulse(node, {}, input)
      assert.same({ "", 2 }, { ran.out, ran.status })
      assert.matches("^stdin:%d: ", ran.err)
    end
  end)

  it("raises an error, instead of returning nil, for a local variable whose defining REPL input failed", function()
    local ran = helper.pulse(node, { "-i" }, "local p = 'tmp:' error 'x'\ntostring(p)\np = 1\np\n")
    assert.equal("1\n", ran.out)
    assert.matches("the variable 'p' has no value", ran.err)
  end)

  it("fails when its standard output or input is closed #unix_tools", function()
    for words, message in pairs {
      ["-e 'print(1)' >&-"] = "cannot write to standard output", ["nodes >&-"] = "cannot write to standard output",
      ["- <&-"] = "cannot read the script",
    } do
      local line = ("%s/bin/pulse --connect %s %s"):format(helper.build, node.socket, words)
      local ran = helper.run_program { "/bin/sh", "-c", line }
      assert.equal(2, ran.status, words)
      assert.matches(message, ran.err)
    end
  end)

  it("shows the error of a background task that an earlier REPL input started", function()
    local ran = helper.pulse(node, { "-i" },
      "t = task.spawn(function() repeat task.sleep '1ms' until go error 'late' end)\n"
      .. "go = true while t.status == 'running' do task.sleep '1ms' end\ntask.yield()\n")
    assert.matches("a task that an earlier input started has failed: pulse:1: late\n", ran.out)
  end)

  it("prints both entries as JSON if a table has the keys 1 and '1'", function()
    assert.equal('{"1":"b","[1]":"a"}\n', helper.pulse(node, { "--json", "-e", '{ [1] = "a", ["1"] = "b" }' }).out)
  end)

  it("keeps a sharding policy active after the policy has rejected a resharding", function()
    local path = helper.write(folder .. "/pins.lua", [[return {
      kind = "sharding", doc = "Pins one tenant.",
      shard = function() return { strategy = "hash", pins = { ["acme:"] = 4 } } end,
      examples = { { given = { septum = "s", kind = "cache", hyphae = 8 }, expect = function() return true end } },
    }]])
    assert.equal(0, helper.pulse(node, { "septum", "create", "pinned", "--hyphae", "8" }).status)
    assert.equal(0, helper.pulse(node, { "policy", "apply", path }).status)
    local ran = helper.pulse(node, { "septum", "reshard", "pinned", "--hyphae", "4" })
    assert.matches("the sharding policy rejects the septum", ran.err)
    assert.equal(0, helper.pulse(node, { "septum", "create", "second", "--hyphae", "8" }).status)
    assert.matches("rejects the septum", helper.pulse(node, { "septum", "create", "third", "--hyphae", "2" }).err)
    assert.no.matches("failed", helper.pulse(node, { "policy", "history", "sharding" }).out)
  end)
end)
