-- Rules of `pulse doctor` for scripts and modules.

local sorted_keys <const> = require "mycorrizal.util.sorted_keys"

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local function remedy(module)
  if module.file then
    return ("correct %s, which the node then reloads. `pulse log` shows the traceback"):format(module.file)
  end
  return "remove the cause, and restart the node if the module stays stopped. `pulse log` shows the details"
end

function M.node.module_failed(report, node)
  for _, module in ipairs(node.checkup and node.checkup.failing_modules or {}) do
    if module.run_error and module.status == "running" then
      report("warning", ("the module %s failed and was restarted: %s"):format(module.name, module.run_error),
        remedy(module))
    elseif module.run_error then
      report("problem", ("the module %s has failed: %s"):format(module.name, module.run_error), remedy(module))
    end
  end
end

function M.node.script_not_reloaded(report, node)
  for _, module in ipairs(node.checkup and node.checkup.failing_modules or {}) do
    if module.reload_error then
      report("warning", ("the script %s could not be reloaded, so its changes are not active: %s")
        :format(module.name, module.reload_error), remedy(module) .. ". Do not restart the node before that")
    end
  end
end

function M.node.leader_work_failed(report, node)
  local reasons <const> = node.checkup and node.checkup.failing_leaders or {}
  for _, election in ipairs(sorted_keys(reasons)) do
    report("warning", ("the work of the leader of %s has failed: %s"):format(election, reasons[election]),
      "correct the function on_gained, after whose failure the node withdraws from the election for a while")
  end
end

return M
