-- Rules of `pulse doctor` for membership: dead, unresponsive and outdated nodes.

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

function M.node.node_unresponsive(report, node)
  if node.member.state ~= "alive" and node.member.state ~= "suspect" or node.said then return end
  report("problem", "it does not respond to pulse: " .. node.failed,
    "check whether the node is overloaded or paused, or runs without Lua")
end

function M.node.node_dead(report, node, facts)
  local state = node.member.state
  if state == "dead" and facts.living[node.member.name] then
    report("warning", "a former node with this name is still a member", "pulse remove " .. node.member.id)
  elseif state == "dead" then
    report("problem", "it is dead", "start it again; if it will not return: pulse remove " .. node.member.name)
  elseif state == "suspect" then
    report("warning", "it does not answer pings", "check its machine and the network to it")
  end
end

function M.cluster.mixed_versions(report, facts)
  local seen, list = {}, {}
  for _, node in ipairs(facts.nodes) do
    local version = node.said and node.said.status.version
    if version and not seen[version] then
      seen[version] = true
      list[#list + 1] = version
    end
  end
  table.sort(list)
  if #list < 2 then return end
  report("warning", "the nodes run different versions: " .. table.concat(list, ", "),
    "finish the rolling upgrade; pulse features lists the features that wait for it")
end

return M
