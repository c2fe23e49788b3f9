local declare = require "mycorrizal.node.apply_config"
local helper = require "spec.support.helper"

local SOURCE = [[
return {
  kind = "%s",
  doc = "A test.",
  %s = function(world) %s end,
  examples = { { given = %s, expect = function() end } },
}
]]

local function persistence(body)
  return SOURCE:format("persistence", "plan", body, "{ septum = 'example', kind = 'durable', level = 'disk' }")
end

local GOOD = persistence "return { every_ms = 700, snapshot_segments = 4, retain_ms = 1000 }"

-- This policy passes its examples, but fails as soon as it sees a septum of this cluster.
local function failing(body)
  return persistence("if world.septum ~= 'example' then " .. body .. " end\n"
    .. "return { every_ms = 900, snapshot_segments = 4, retain_ms = 1000 }")
end

-- Every version of a policy must appear once in the history. A policy that fails must be rolled back, and the rollback
-- must be reported.
describe("policies of a cluster", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, { store = "file:" .. folder .. "/store" })
    assert(node.mycel:septum("carts", { kind = "durable", hyphae = 2 }))
    helper.wait_until("the history", 20, function()
      return node.nodosum:rollback_policy("persistence", { to = 99 }) == nil
        and select(3, node.nodosum:rollback_policy("persistence", { to = 99 })) == "ENOTFOUND"
    end)
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function history(kind)
    local found = {}
    for _, policy in ipairs(assert(node.nodosum:policies())) do
      if policy.kind == kind then found[#found + 1] = policy end
    end
    return found
  end

  local function newest(kind)
    local all = history(kind)
    return all[#all]
  end

  it("are rejected if their name is longer than 63 characters", function()
    local _, message, code = node.nodosum:apply_policy("persistence", ("n"):rep(64), GOOD)
    assert.equal("EINVAL", code)
    assert.matches("name is longer than 63 characters", message)
  end)

  it("have a history with author, time and reason, and any version can be restored", function()
    local source = SOURCE:format("queue", "weights", "return {}", "{ queue = 'q', here = 'x', members = {} }")
    local first = assert(node.nodosum:apply_policy("queue", "a", source, { author = "ann", reason = "calm" }))
    assert.equal(first + 1, node.nodosum:apply_policy("queue", "b", source, { author = "bob" }))
    assert.equal("calm", history("queue")[1].reason)
    assert.equal(first + 2, node.nodosum:rollback_policy("queue", { author = "eve", reason = "b is odd" }))
    local now = newest "queue"
    assert.same({ "a", "eve", "b is odd", first, true },
      { now.name, now.author, now.reason, now.restores, now.current })
    assert(node.nodosum:rollback_policy("queue", { to = first + 1 }))
    assert.equal("b", newest("queue").name)
    assert(node.nodosum:rollback_policy("queue", { to = 0 }))
    assert.equal("", newest("queue").source)
    assert.same({ nil, "cannot roll back: the built-in policy is already active", "ENOTFOUND" },
      { node.nodosum:rollback_policy "queue" })
  end)

  for _, case in ipairs {
    { "it raises an error", "error 'not so'", "not so" },
    { "it never ends", "while true do end", "" }, -- the time or the instruction limit, whichever is first
    -- The memory limit or the time limit stops this policy, whichever is reached first.
    { "it exhausts memory", "local t = {} for i = 1, 1e9 do t[i] = ('x'):rep(16000) .. i end", "" },
    { "it returns a string", "return 'soon'", "a string, not a table" },
    { "it returns a value out of range", "return { every_ms = 1, snapshot_segments = 4, retain_ms = 1 }", "is 1, " },
  } do
    local name, body, why = table.unpack(case)
    it("are rolled back if their evaluation fails: " .. name, function()
      assert(node.nodosum:apply_policy("persistence", "good", GOOD))
      local bad = assert(node.nodosum:apply_policy("persistence", "bad", failing(body)))
      local back = helper.wait_until("the one before", 20, function()
        local now = newest "persistence"
        return now.version > bad and now
      end)
      assert.same({ "good", GOOD, bad, "here" }, { back.name, back.source, back.failed, back.author })
      assert.matches("policy persistence/bad: ", back.reason, 1, true)
      assert.matches(why, back.reason, 1, true)
      local told
      for event in node.hypha:events() do
        if event.kind == "policy.failed" then told = event end
      end
      assert.matches(("version %d failed on here, so good is active again: "):format(bad), told.text, 1, true)
      assert.matches(why, told.text, 1, true)
    end)
  end

  it("that were rolled back are not applied again from a node's configuration file", function()
    assert(node.nodosum:apply_policy("persistence", "good", GOOD, { reason = "set by the configuration 0" }))
    local path = helper.write(folder .. "/declared.lua", failing "error 'again'")
    declare.carry_out(node, { policies = { persistence = path } })
    helper.wait_until("the one before", 20, function() return newest("persistence").failed > 0 end)
    local version = newest("persistence").version
    declare.carry_out(node, { policies = { persistence = path } }) -- as happens when another node starts
    assert.equal(version, newest("persistence").version)
  end)

  it("are rolled back to the last good version if two bad versions follow each other", function()
    assert(node.nodosum:apply_policy("persistence", "good", GOOD))
    assert(node.nodosum:apply_policy("persistence", "bad", failing "error 'one'"))
    assert(node.nodosum:apply_policy("persistence", "worse", failing "error 'two'"))
    helper.wait_until("the good one", 20, function() return newest("persistence").source == GOOD end)
  end)
end)
