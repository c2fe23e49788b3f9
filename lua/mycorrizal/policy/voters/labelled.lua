-- Raft voters: the nodes that are started with `--labels voter=true`, typically those whose disks sync quickly. Other
-- nodes are standbys, and vote only while fewer than three labelled nodes are available.

--- Lower comes first: labelled, then who votes, the leader before all, then who stands by, then who is not slow.
local function rank(world, member, role, label)
  local place = { voter = member.id == world.leader and 0 or 1, standby = 2 }
  return (member.labels[label] == "true" and 0 or 8) + (place[role] or 3) * 2 + (member.slow and 1 or 0)
end

--- Gives the members in that order, and how many of them are labelled.
local function sorted(world, role, label)
  local list, labelled = {}, 0
  for i, member in ipairs(world.members) do
    list[i] = { id = member.id, rank = rank(world, member, role[member.id], label) }
    if member.labels[label] == "true" then labelled = labelled + 1 end
  end
  table.sort(list, function(a, b) return a.rank < b.rank end) -- stable: by id among equals
  return list, labelled
end

local function member(id, voter, slow)
  return { id = id, name = "node-" .. id, labels = { voter = voter }, slow = slow }
end

return {
  kind = "voters",
  doc = "Chooses an odd number of Raft voters. If at least three nodes have the label voter=true, only those nodes are "
    .. "chosen.",
  options = {
    label = {
      type = "string", default = "voter",
      doc = 'name of the node label that marks a node as a preferred Raft voter when its value is "true"',
    },
    dead_voter_ms = {
      type = "integer", default = 5000,
      doc = "time to wait before a failed Raft voter is replaced, in milliseconds; at least 1,000",
    },
  },

  choose = function(world, options)
    local role, voters, standbys = {}, {}, {}
    for _, server in ipairs(world.current) do role[server.id] = server.role end
    local list, labelled = sorted(world, role, options.label)
    local most = math.min(#list, math.max(labelled, 3), world.voters_max)
    local both = most == 2 and role[list[1].id] == "voter" and role[list[2].id] == "voter"
    if most > 1 and most % 2 == 0 and not both then most = most - 1 end
    for i, candidate in ipairs(list) do
      if i <= most then
        voters[i] = candidate.id
      elseif #standbys < world.standbys_max then
        standbys[#standbys + 1] = candidate.id
      end
    end
    return { voters = voters, standbys = standbys, dead_voter_ms = options.dead_voter_ms }
  end,

  examples = {
    {
      given = {
        voters_max = 3, standbys_max = 1, current = { { id = "a", role = "voter" } },
        members = { member("a"), member("b", "true"), member("c", "true"), member("d", "true", true) },
      },
      expect = { voters = { "b", "c", "d" }, standbys = { "a" }, dead_voter_ms = 5000 },
    },
    {
      given = {
        voters_max = 5, standbys_max = 2, current = { { id = "b", role = "voter" } },
        members = { member("a"), member("b"), member("c", "true"), member("d") },
      },
      expect = { voters = { "c", "b", "a" }, standbys = { "d" }, dead_voter_ms = 5000 },
    },
  },
}
