-- Catches a slow or failed search for the last line of a log with very long lines, and a partial last line that is not
-- removed after a crash.

local helper <const> = require "spec.support.helper"
local lines <const> = require "mycorrizal.io.rotating_log"

describe("a log file", function()
  local folder, path
  local LONG <const> = ("x"):rep(1 << 20)

  before_each(function()
    folder = helper.new_folder()
    path = folder .. "/log"
  end)
  after_each(function() helper.remove(folder) end)

  it("is searched correctly for its last complete line, even if lines are very long or unterminated", function()
    assert.is_nil(lines.last(path))
    for content, last in pairs {
      [""] = false, torn = false, ["\n"] = "", ["a\n"] = "a", ["a\nb\ntorn"] = "b",
      [LONG .. "\nb\n"] = "b", ["a\n" .. LONG .. "\n"] = LONG, ["a\n" .. LONG] = "a",
    } do
      assert.is_true(last == (lines.last(helper.write(path, content)) or false), content:sub(1, 10))
    end
  end)

  it("is truncated to its last complete line when it is opened after a crash", function()
    for content, kept in pairs { ["a\n" .. LONG] = "a\n", [LONG] = "", ["a\nb"] = "a\n", ["a\nb\n"] = "a\nb\n" } do
      local closed = false
      local opened <const> = assert(lines.open(helper.write(path, content), { size_max = 1 << 24, keep = 1 }))
      opened:close(function() closed = true end)
      helper.wait_until("it to be closed", 10, function() return closed end)
      local file <close> = assert(io.open(path))
      assert.is_true(kept == file:read("a"), content:sub(1, 10))
    end
  end)
end)
