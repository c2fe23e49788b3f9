-- Injects a fault that `pulse doctor` must diagnose: a write-behind writer that no node runs.

local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"

local pulse <const> = matrix.pulse

local function backlog(cluster)
  local sum = 0
  for _, name in ipairs(cluster.names) do
    sum = sum + tonumber(pulse(cluster, name, "metrics"):match "\nmycorrizal_write_behind_backlog (%d+)")
  end
  return sum
end

describe("pulse doctor", function()
  it("diagnoses a cache that is full of changes because the write-behind handler that should save "
    .. "them is closed", function()
    matrix.run {
      name = "a closed write-behind writer",
      prepare = function(cluster)
        pulse(cluster, "a", "-e", [[
          local rows = assert(node.mycel:septum("rows", { kind = "cache", hyphae = 1, entries = 4 }))
          local writer <close> = assert(rows:write_behind("db", function() error "the database is down" end))
          for i = 1, 4 do assert(rows:put("k" .. i, "v")) end
        ]])
      end,
      inject = function(cluster) assert.not_equal(0, cluster:pulse("a", "put", "rows", "k5", "v").status) end,
      code = "write_behind_backlog", finding = "^rows: the write%-behind writer db has not written 4 changes .* full",
      metric = { name = "mycorrizal_operations_failed_total" },
      repair = function(cluster, finding)
        helper.wait_until("a backlog of 4", 30, function() return backlog(cluster) == 4 end)
        pulse(cluster, "a", "-e", (finding.advice:match "pulse %-e '(.*)'$"))
        pulse(cluster, "a", "put", "rows", "k5", "v")
      end,
      verify = function(cluster)
        helper.wait_until("an empty backlog", 30, function() return backlog(cluster) == 0 end)
      end,
    }
  end)
end)
