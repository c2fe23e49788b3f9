-- Raft voters: three, regardless of the cluster size. Compared with five voters, a log write waits for two disks
-- instead of three, but the cluster tolerates only one voter failure instead of two.

--- Lower comes first: who votes stays, the leader before all.
local function rank(member, role, leader)
  if role == "voter" then return member.id == leader and 0 or 1 end
  return (role == "standby" and 2 or 3) + (member.slow and 1.5 or 0)
end

local function member(id, slow) return { id = id, name = "node-" .. id, labels = {}, slow = slow } end

return {
  kind = "voters",
  doc = "Chooses three nodes as Raft voters, preferring the current voters. A two-node cluster gets one voter, unless "
    .. "both nodes are already voters.",

  choose = function(world)
    local role, list = {}, {}
    for _, server in ipairs(world.current) do role[server.id] = server.role end
    for i, candidate in ipairs(world.members) do
      list[i] = { id = candidate.id, rank = rank(candidate, role[candidate.id], world.leader) }
    end
    table.sort(list, function(a, b) return a.rank < b.rank end) -- stable: by id among equals
    local answer = { voters = {}, standbys = {} }
    local most = math.min(#list, 3, world.voters_max)
    if most == 2 and role[list[2].id] ~= "voter" then most = 1 end
    for i, candidate in ipairs(list) do
      local into = i <= most and answer.voters or answer.standbys
      if i <= most or #into < world.standbys_max then into[#into + 1] = candidate.id end
    end
    return answer
  end,

  examples = {
    {
      given = {
        voters_max = 5, standbys_max = 2, current = { { id = "d", role = "voter" }, { id = "e", role = "standby" } },
        members = { member("a", true), member("b"), member("c"), member("d"), member("e") },
      },
      expect = { voters = { "d", "e", "b" }, standbys = { "c", "a" } },
    },
    { -- of five that vote three are enough, and the leader is one of them
      given = {
        voters_max = 5, standbys_max = 2, leader = "e",
        members = { member("a"), member("b"), member("c"), member("d"), member("e") },
        current = {
          { id = "a", role = "voter" }, { id = "b", role = "voter" }, { id = "c", role = "voter" },
          { id = "d", role = "voter" }, { id = "e", role = "voter" },
        },
      },
      expect = { voters = { "e", "a", "b" }, standbys = { "c", "d" } },
    },
    {
      given = { voters_max = 5, standbys_max = 2, current = {}, members = { member("a"), member("b") } },
      expect = { voters = { "a" }, standbys = { "b" } },
    },
  },
}
