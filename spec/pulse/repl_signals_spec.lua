-- Tests the signals that the REPL can receive at its prompt, in a real terminal.

local helper = require "spec.support.helper"
local terminals = require "spec.support.terminal"
local uv = require "luv"

describe("the REPL", function()
  local folder, node, terminal

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  after_each(function() terminal:close() end)

  -- Starts the REPL from a script in an interactive shell, and returns its process ID.
  local function begin_in_script()
    local script <close> = assert(io.open(folder .. "/script.sh", "w"))
    assert(script:write(([[
      trap 'echo the script got a signal' TERM HUP INT
      before=$(stty -g)
      PULSE_HISTORY=%s/history sh -c 'echo "pid $$"; exec %s/bin/pulse --connect %s'
      status=$?
      test "$before" = "$(stty -g)" && echo "restored after $status"
    ]]):format(folder, helper.build, node.socket)))
    assert(script:flush())
    terminal = terminals.start(tostring(node.pid), "PS1='shell> ' dash -i") -- dash does not repair the terminal.
    terminal:type_line(("sh %s/script.sh"):format(folder))
    terminal:await("api-1>")
    return math.tointeger(terminal:screen():match "pid (%d+)")
  end

  local function is_in_state(pid, state)
    return helper.run_program({ "cat", ("/proc/%d/stat"):format(pid) }).out:find("%) " .. state .. " ")
  end

  -- Counts the shell's prompts, because dash does not always report a stopped job.
  local function suspend(pid, round)
    terminal:press("C-z")
    helper.wait_until("the stop", 30, function()
      return select(2, terminal:screen():gsub("shell>", "")) == round + 1 and is_in_state(pid, "T")
    end)
  end

  it("restores the terminal after a signal, and does not pass the signal to other processes", function()
    for signal, status in pairs { sigterm = 143, sighup = 129 } do
      if terminal then terminal:close() end
      local pid <const> = begin_in_script()
      assert(uv.kill(pid, "sigint"))
      terminal:await("^C\napi-1>")
      assert(uv.kill(pid, signal))
      terminal:await("restored after " .. status)
      assert.not_matches("got a signal", terminal:screen())
    end
  end)

  it("restores the terminal for each Ctrl-Z, and continues to edit the line", function()
    local pid <const> = begin_in_script()
    for round = 1, 2 do
      terminal:type(round .. "000 + ")
      terminal:await(round .. "000 +")
      suspend(pid, round)
      terminal:type_line(("echo round %d $(stty -a | grep -o '.icanon'); fg"):format(round))
      terminal:await(("round %d icanon\n"):format(round))
      helper.wait_until("editing mode", 30, function()
        terminal:press("C-l")
        return terminal:screen():find("> " .. round .. "000 %+%s*$")
      end)
      terminal:type_line("1")
      terminal:await(("\n%d001\n"):format(round))
    end
  end)

  it("leaves the shell's terminal mode unchanged if it is ended while it is stopped", function()
    local pid <const> = begin_in_script()
    suspend(pid, 1)
    terminal:type_line(("stty -echoe; kill %d; kill -CONT %d"):format(pid, pid))
    helper.wait_until("the end", 30, function() return is_in_state(pid, "Z") end)
    terminal:type_line("echo mode $(stty -a | grep -o '.echoe') is set")
    terminal:await("echoe is set\n")
    assert.matches("mode -echoe is set", terminal:screen(), 1, true)
  end)

  it("wraps the line at the terminal's new width", function()
    begin_in_script()
    terminal:resize(150, 40)
    terminal:type("#'" .. ("x"):rep(130) .. "'")
    terminal:press("C-a")
    terminal:type_line("1 + ")
    terminal:await("api-1> 1 + #'" .. ("x"):rep(130) .. "'\n131\n")
  end)

  it("leaves a search of the history on Ctrl-C", function()
    begin_in_script()
    terminal:press("C-r")
    terminal:await("bck:")
    terminal:press("C-c")
    terminal:await("^C")
    terminal:type_line("6 * 7")
    terminal:await("\n42\n")
  end)
end)
