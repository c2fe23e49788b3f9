-- Checks that a restarted workflow starts from the beginning only on request, and skips no requested record.

local control = require "spec.support.control"
local helper = require "spec.support.helper"

describe("a workflow that is restarted", function()
  local node, api, stop, folder
  setup(function()
    folder = helper.new_folder()
    helper.write(folder .. "/in.jsonl", '{"id":1}\n{"id":2}\n')
    local file = helper.write(folder .. "/copy.lua",
      ('return { { "file", path = "%s/in.jsonl" }, { "file", path = "%s/out.jsonl" } }'):format(folder, folder))
    node, api, stop = control.start(('workflows = { "%s" }'):format(file))
    api:sign_in()
  end)
  teardown(function()
    stop()
    helper.remove(folder)
  end)

  local function ids()
    local file <close> = io.open(folder .. "/out.jsonl")
    return ((file and file:read "a" or ""):gsub("%D+", ""))
  end

  local function arrived(wanted)
    helper.wait_until(wanted, 20, function() return ids() == wanted end)
  end

  local function add(id)
    local file <close> = assert(io.open(folder .. "/in.jsonl", "a"))
    file:write(('{"id":%d}\n'):format(id))
  end

  it("resumes where it stopped by default, or from a given time, the start of its input or now, "
    .. "as the option `from` specifies", function()
    arrived "12"
    local first = helper.wait_until("what is known of it", 20, function()
      return select(2, api:ask("GET", "/workflows/copy/positions"))[1]
    end)
    assert.same({ "file-2", folder .. "/in.jsonl", 18 },
      { first.destination, first.places[1].place, first.places[1].offset })
    helper.wait_until("the next second", 10, function() return os.time() * 1000 > first.time_ms end)
    assert.equal(200, (api:ask("POST", "/workflows/copy/restart")))
    add(3)
    arrived "123"
    assert.equal(400, (api:ask("POST", "/workflows/copy/restart", { from = "monday" })))
    assert.equal(200, (api:ask("POST", "/workflows/copy/restart", { from = first.time, yes = true })))
    helper.wait_until("the third again", 20, function()
      local _, shown = api:ask("GET", "/workflows/copy")
      return shown.state == "running" and shown.records == 1 and ids() == "123"
    end)
    os.remove(folder .. "/out.jsonl")
    assert.equal(200, (api:ask("POST", "/workflows/copy/restart", { from = "start", yes = true })))
    arrived "123"
    assert.equal(0, helper.pulse(node, { "workflow", "pause", "copy" }).status)
    helper.wait_until("its end", 10, function()
      return select(2, api:ask("GET", "/workflows/copy")).state == "paused"
    end)
    add(4)
    assert.matches("Pass %-%-yes to confirm",
      helper.pulse(node, { "workflow", "restart", "copy", "--from", "now" }).err)
    assert.equal(0, helper.pulse(node, { "workflow", "restart", "copy", "--from", "now", "--yes" }).status)
    helper.wait_until("what comes from now on", 20, function()
      add(5) -- Appends repeatedly, because the exact start time is unknown.
      return ids():find "5"
    end)
    assert.is_nil(ids():find "4")
  end)
end)
