-- Rules of `pulse doctor` for the object store.

local text <const> = require "mycorrizal.text"

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local BEHIND_MAX_MS <const> = 60000

function M.node.backup_behind(report, node)
  local behind_ms = node.said and node.said.metrics.mycorrizal_store_behind_ms or 0
  if behind_ms < BEHIND_MAX_MS then return end
  report("warning", ("its uploads to the object store are %s behind"):format(text.show_duration(behind_ms)),
    "check that the node can reach the store: pulse events --all --kind store")
end

return M
