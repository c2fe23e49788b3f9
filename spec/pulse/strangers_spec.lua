-- Catches: untrusted escape sequences that a terminal interprets, and untrusted line breaks that forge lines of pulse's
-- output.

local helper = require "spec.support.helper"
local terminals = require "spec.support.terminal"

local HOSTILE <const> = "\27]0;gone\7\27[2Jforged\nline"

describe("untrusted text with control characters", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  it("is escaped in pulse's tables so that it stays in one cell, even if the output is redirected", function()
    assert.equal(0, helper.pulse(node, { "user", "set", "root", "--role", "admin" }).status)
    helper.pulse({ socket = node.admin }, { "get", "carts", HOSTILE })
    local seen = helper.wait_until("the refusal", 30, function()
      local out = helper.pulse(node, { "audit", "--refused" }).out
      return out:find("forged", 1, true) and out
    end)
    assert.matches("\\x1b]0;gone\\x07\\x1b[2Jforged\\x0aline", seen, 1, true)
    assert.not_matches("[^%C\n]", seen)
  end)

  it("is escaped by `pulse get` on a terminal, but printed unchanged to a pipe", function()
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts" }).status)
    assert.equal(0, helper.pulse(node, { "put", "carts", "k", HOSTILE }).status)
    assert.equal(HOSTILE, helper.pulse(node, { "get", "carts", "k" }).out)
    local terminal <close> = setmetatable({}, { __close = function(self) self.it:close() end })
    terminal.it = terminals.start("strangers" .. node.pid, ("%s/bin/pulse --connect %s get carts k; sleep 60"):format(
      helper.build, node.socket))
    terminal.it:await("\\x1b]0;gone\\x07\\x1b[2Jforged\nline")
  end)
end)
