-- Rules of `pulse doctor` for write-behind.

local text <const> = require "mycorrizal.text"

local AGE_MAX_MS <const> = 5 * 60 * 1000

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

-- Each node reports the backlog of its own primaries. Nodes of an older version report none.
local function backlogs_of(facts)
  local totals <const> = {}
  for _, node in ipairs(facts.nodes) do
    for _, part in ipairs(node.health and node.health.write_behind or {}) do
      local id <const> = part.septum .. "/" .. part.writer
      local total <const> = totals[id] or { septum = part.septum, writer = part.writer, changes = 0, age_ms = 0 }
      total.changes, total.age_ms = total.changes + part.changes, math.max(total.age_ms, part.age_ms)
      total.full, totals[id] = total.full or part.full, total
    end
  end
  return totals
end

function M.cluster.write_behind_backlog(report, facts)
  for _, backlog in pairs(backlogs_of(facts)) do
    if backlog.full or backlog.age_ms >= AGE_MAX_MS then
      report(backlog.full and "problem" or "warning",
        ("%s: the write-behind writer %s has not written %d change%s to its database, and the oldest is %s old%s")
          :format(backlog.septum, backlog.writer, backlog.changes, backlog.changes == 1 and "" or "s",
            text.show_duration(backlog.age_ms), backlog.full and "; the cache is full, so writes wait or fail" or ""),
        ("check that a node runs the writer and can reach the database; if the writer is no longer needed, discard its "
          .. "backlog with: pulse -e 'node.mycel:septum(%q):remove_write_behind(%q)'")
          :format(backlog.septum, backlog.writer))
    end
  end
end

return M
