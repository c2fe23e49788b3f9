-- Would catch: a misspelt option that is silently ignored.
local core = require "mycorrizal.core"
local known = require "mycorrizal.util.unknown_options"

describe("the options of a Lua API call", function()
  local said, report

  before_each(function()
    said, report = {}, core.report
    core.report = function(message) said[#said + 1] = message end
  end)

  after_each(function() core.report = report end)

  it("are reported once per call site if they are unknown, with a suggestion", function()
    local check = known("put", { "ttl", "fence" }, { "timeout" })
    check(nil)
    check({ ttl = 1, timeout = 2 })
    for _ = 1, 3 do check({ tmeout = 1, fence = "a:1" }) end
    check({ colour = 1 })
    check({ colour = 1 })
    for i, text in ipairs(said) do said[i] = text:gsub("^spec/unit/unknown_options_spec%.lua:%d+: ", "") end
    assert.same({
      "put has no option tmeout: did you mean timeout?",
        "put has no option colour: valid options are ttl, fence, timeout",
      "put has no option colour: valid options are ttl, fence, timeout",
    }, said)
  end)

  it("cause a warning but no error if they are unknown and do not resemble a valid option", function()
    local check = known("consume", { "since", "at", "reply" })
    for _, name in ipairs { "size", "ttl", "key", "it" } do check({ [name] = 1 }) end
    assert.equal(4, #said)
  end)

  it("raise an error if they misspell a write condition such as if_absent", function()
    local check = known("put", { "ttl", "if_absent", "fence" })
    for _, name in ipairs { "ifabsent", "ifAbsent", "absent", "if_abs" } do
      assert.error_matches(function() check({ [name] = true }) end, name .. ": did you mean if_absent%?")
    end
    assert.same({}, said)
  end)

  it("are reported if they are not a table", function()
    known("campaign", { "priority" })(print)
    assert.matches("campaign takes a table of options, not a function", said[1])
  end)
end)
