require "mycorrizal"
local task = require "mycorrizal.task"
local testing = require "mycorrizal.testing"

describe("entry processors (server-side Lua functions) that are installed from several "
  .. "files with combine = true", function()
  local node, carts

  local function file(name, result, padding)
    return ([[return { kind = "processor", doc = "d", process = { %s = function(value) return value, %q end },
      examples = { { given = { name = %q }, expect = type } } } -- %s]]):format(name, result, name, padding or "")
  end

  local function combine(name, source)
    return node.nodosum:apply_policy("processor", name, source, { combine = true })
  end

  before_each(function()
    node = testing.node()
    carts = assert(node.mycel:septum("carts", {}))
  end)

  it("replace only the installed file of the same name, even if it was installed without combine", function()
    assert(node.nodosum:apply_policy("processor", "first", file("a", "a1")))
    assert(combine("second", file("b", "b1", "\n-- file 0000000000000000 00000001\n")))
    assert(combine("first", file("a", "a2")))
    assert.same({ "a2", "b1" }, { carts:process("k", "a"), (carts:process("k", "b")) })
  end)

  it("are all retained if they are installed concurrently, and installing a file again changes nothing", function()
    local tasks = {}
    for i = 1, 8 do tasks[i] = task.spawn(function() assert(combine("m" .. i, file("p" .. i, i))) end) end
    for _, applying in ipairs(tasks) do applying:join() end
    for i = 1, 8 do assert.equal(i, (carts:process("k", "p" .. i))) end
    assert.equal(8, combine("m3", file("p3", 3)))
  end)

  it("have separate globals and library tables for each of 100 files", function()
    for i = 1, 100 do
      assert(combine("m" .. i, ([[function step() return %d end
        function math.step() return %d end
        return { kind = "processor", doc = "d", process = { p%d = function(v) return v, step() + math.step() end },
          examples = { { given = { name = "p%d" }, expect = type } } }]]):format(i, i, i, i)))
    end
    for i = 1, 100 do assert.equal(2 * i, (carts:process("k", "p" .. i))) end
  end)

  it("are rejected if two have the same name, the files are too large, or the policy kind is wrong", function()
    assert(combine("first", file("a", 1, ("x"):rep(40000))))
    assert.matches("two files define the processor a", (select(2, combine("second", file("a", 2)))))
    assert.equal("ETOOBIG", select(3, combine("second", file("b", 2, ("x"):rep(40000)))))
    assert.equal("EINVAL", select(3, node.nodosum:apply_policy("queue", "q", "", { combine = true })))
    assert.equal("ECONFLICT",
      select(3, node.nodosum:apply_policy("processor", "b", file("b", 2), { combine = true, if_version = 7 })))
    assert.equal(1, (carts:process("k", "a")))
  end)

  it("can no longer be called after their only installation is rolled back", function()
    assert(combine("first", file("a", 1)))
    assert(node.nodosum:rollback_policy "processor")
    assert.equal("EPOLICY", select(3, carts:process("k", "a")))
  end)

  it("cannot be installed by passing only a file name to apply_policy", function()
    assert.error_matches(function() node.nodosum:apply_policy "carts.lua" end, "takes a kind, a name and the source")
  end)
end)
