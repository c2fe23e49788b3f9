-- Rules of `pulse doctor` for policies.

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

function M.cluster.policy_rolled_back(report, facts)
  for _, policy in ipairs(facts.policies or {}) do
    if policy.current and policy.failed > 0 then
      report("warning", ("version %d of the %s policy failed and was rolled back: %s"):format(
        policy.failed, policy.kind, policy.reason),
        ("apply a corrected policy with pulse policy apply FILE; pulse policy show %s %d prints the failed one"):format(
          policy.kind, policy.failed))
    end
  end
end

return M
