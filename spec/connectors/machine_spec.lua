-- Tests the machine source, which reports the host's system metrics.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

describe("the machine source", function()
  it("reports the host's CPU, memory, disk, network and load metrics", function()
    local folder <const> = helper.new_folder()
    finally(function() helper.remove(folder) end)
    helper.write(folder .. "/orders.lua", [[return { { "machine" }, { "stdout" } }]])
    local run <const> = helper.spawn {
      helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/orders.lua", "--once",
    }
    assert.equal(0, run:wait_end(), run.err)
    local row <const> = assert(json.decode((run.out:gsub("\n", ""))))
    assert.is_true(row.cpu >= 0 and row.cpu <= 100)
    assert.is_true(row.memory_free > 0 and row.memory_free <= row.memory)
    assert.is_true(row.disk_free > 0 and row.uptime > 0 and row.received >= 0 and row.load >= 0)
    assert.equal(require("luv").os_gethostname(), row.host)
  end)

  it("warns, and reports no CPU usage, if the system hides its counters", function()
    local uv <const>, machine <const> = require "luv", dofile "modules/connectors/machine/init.lua"
    local cpu_info <const>, warnings <const> = uv.cpu_info, {}
    finally(function() uv.cpu_info = cpu_info end)
    uv.cpu_info = function() return nil end
    local source <const> = machine.open({ every = 0.01, path = "/" }, {
      engine = { rows = function(_, rows) return rows end }, positions = {}, stops = {},
      log = function(_, message) warnings[#warnings + 1] = message end,
    })
    assert.is_nil(machine.read(source)[1].cpu)
    assert.matches("ProcSubset", warnings[1])
  end)
end)
