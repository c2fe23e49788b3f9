-- Rules of `pulse doctor` for the consensus group.

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local LIMIT_WARNING_SHARE <const> = 0.8

-- Returns a "name (address)" for each voter that is not alive, the total number of voters, and whether a live node has
-- taken the name of a missing voter (as after a restart with a new data directory).
local function missing_voters(facts)
  local missing_voter_labels, voters, any_replaced = {}, 0, false
  for _, server in ipairs(facts.voters.servers) do
    if server.role == "voter" then
      voters = voters + 1
      if not facts.alive[server.id] then
        local name = server.name == "?" and server.id or server.name
        any_replaced = any_replaced or facts.living[name] or false
        missing_voter_labels[#missing_voter_labels + 1] = server.addr and ("%s (%s)"):format(name, server.addr) or name
      end
    end
  end
  return missing_voter_labels, voters, any_replaced
end

-- Returns whether there is no consensus group yet and some node is not ready, which node_not_ready already reports.
local function is_awaiting_bootstrap(facts)
  for _, node in ipairs(facts.voters.servers[1] and {} or facts.nodes) do
    if node.checkup and node.checkup.status.not_ready then return true end
  end
  return false
end

function M.cluster.no_leader(report, facts)
  if not facts.voters or facts.voters.leader or is_awaiting_bootstrap(facts) then return end
  for _, node in ipairs(facts.nodes) do
    local name <const> = node.member.name
    if node.checkup and node.checkup.status.leader == name then
      return report("problem", ("the node that pulse is connected to has no contact with the leader, %s"):format(name),
        "check the load of both machines, and the network between them")
    end
  end
  local names, voters, any_replaced = missing_voters(facts)
  local finding_text <const> = "the consensus group has no leader, so the cluster cannot serve requests"
  if not names[1] then
    return report("problem", finding_text, "check that the voters can reach each other: pulse voters")
  end
  local advice = "start " .. table.concat(names, ", ")
  if any_replaced then
    advice = advice .. " with the former data directories: a node with a new directory does not count as the same "
      .. "voter. If the directories are lost, stop all nodes and run mycorrizal recover on a voter that still has its "
      .. "data"
  end
  report("problem", ("%s; %d of %d voters are unreachable"):format(finding_text, #names, voters), advice)
end

function M.cluster.quorum_at_risk(report, facts)
  if not facts.voters or not facts.voters.leader then return end
  local names, voters = missing_voters(facts)
  local alive_count = voters - #names
  if alive_count < voters and alive_count * 2 <= voters + 1 then
    report("problem", ("%d of %d voters are alive: one more loss stops the cluster"):format(alive_count, voters),
      "start " .. table.concat(names, ", "))
  elseif voters == 2 or voters == 1 and #facts.nodes > 2 then
    report("warning", ("there are %d voters: the loss of one stops the cluster"):format(voters),
      "run at least three nodes")
  end
end

function M.cluster.cluster_limit(report, facts)
  local highest <const> = {}
  for _, node in ipairs(facts.nodes) do
    for _, limit in ipairs(node.health and node.health.limits or {}) do
      if limit.count >= (highest[limit.name] or limit).count then highest[limit.name] = limit end
    end
  end
  for _, limit in pairs(highest) do
    if limit.max > 0 and limit.count >= LIMIT_WARNING_SHARE * limit.max then
      report("warning", ("the cluster has %d of at most %d %s"):format(limit.count, limit.max, limit.name),
        limit.name == "restores" and "copy the keys and messages to a new cluster with another store"
          or "delete or release those that you no longer need")
    end
  end
end

return M
