-- Catches a `pulse top` screen that does not appear, ignores keys or resizing, or leaves the terminal in raw mode, and
-- `pulse config` output with wrong values or origins.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local port = require "spec.support.port"
local terminals = require "spec.support.terminal"

describe("pulse top", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
    helper.pulse(node, { "septum", "create", "carts", "--hyphae", "2" })
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("prints one table if there is no terminal", function()
    local ran = helper.pulse(node, { "top", "--every", "50ms" })
    assert.matches("^NODE +STATE +ROLE +CPU.*\napi%-1 +%a+ +voter +%d+%.%d%% +%d+%.%dM", ran.out)
    local rows = json.decode(helper.pulse(node, { "top", "septa", "--json" }).out)
    assert.same({ "carts", 0 }, { rows[1].name, rows[1].unserved })
    assert.equal(2, helper.pulse(node, { "top", "nonsense" }).status)
  end)

  it("uses the full screen, handles keys and resizing, and restores the terminal #unix_tools", function()
    local terminal = terminals.start("top" .. node.pid, ("%s/bin/pulse --connect %s top; echo left with $?; sleep 60")
      :format(helper.build, node.socket))
    local _ <close> = setmetatable({}, { __close = function() terminal:close() end })
    terminal:await(">api-1")
    terminal:press("3")
    terminal:await(">carts")
    terminal:resize(60, 10)
    terminal:press("Enter")
    terminal:await("carts/1")
    for _ = 1, 3 do
      terminal:resize(3, 2)
      terminal:resize(120, 40)
    end
    terminal:await("carts/1")
    terminal:press("q")
    terminal:await("left with 0")
  end)

  it("starts with the view given as an argument, and restores the terminal on SIGTERM #unix_tools", function()
    local terminal = terminals.start("term" .. node.pid,
      ("sh -c 'echo $$ >%s/pid; exec %s/bin/pulse --connect %s top hyphae'; stty -a; echo left with $?; sleep 60")
        :format(folder, helper.build, node.socket))
    local _ <close> = setmetatable({}, { __close = function() terminal:close() end })
    terminal:await("carts/1")
    assert(os.execute(("kill -%s $(cat %s/pid)"):format(port.is_windows and "INT" or "TERM", folder)))
    terminal:await("left with 0")
    assert.matches(" icanon.* echo ", terminal:screen())
  end)
end)

describe("`pulse config` and `pulse doctor`", function()
  it("show each option's value and origin, and the node's health", function()
    local folder = helper.new_folder()
    local file = helper.write(folder .. "/c.lua", 'return { labels = { zone = "a" }, timeout = "3s" }')
    local node = helper.start_node(folder, "--config", file, "--timeout", "4s")
    local _ <close> = setmetatable({}, {
      __close = function()
        helper.stop_node(node)
        helper.remove(folder)
      end,
    })
    local seen = {}
    for _, option in ipairs(json.decode(helper.pulse(node, { "config", "--json" }).out)) do
      seen[option.option] = { option.value, option.source }
    end
    assert.same({ "zone=a", "configuration" }, seen.labels)
    assert.same({ "4s", "command line" }, seen.timeout)
    assert.same({ "300ms", "default" }, seen.lease)
    assert.equal(1, helper.pulse(node, { "config", "nonsense" }).status)
    local ran = helper.pulse(node, { "doctor", "--json" })
    assert.equal(#json.decode(ran.out) > 0 and 1 or 0, ran.status, ran.err)
  end)
end)
