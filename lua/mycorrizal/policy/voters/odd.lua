-- Raft voters: an odd number, at most five, spread over as many zones as possible. An even number would need a larger
-- quorum without tolerating more failures. The exception is two nodes, which both keep their vote, because a single
-- voter would leave all committed state on one disk.
--
-- Existing voters stay, especially the leader, unless a replacement spreads the voters more evenly over the zones.
-- New voters are chosen from standbys first, and then by lowest load; slow nodes are the last resort. Load never
-- displaces a voter, because a new node has no load at first and receives its share within seconds. A dead voter is
-- replaced after `dead_voter_ms`, once a standby has caught up with the log.

local LOAD_MAX <const> = 1 << 20
local ZONE <const> = 4 * LOAD_MAX -- one more of its zone is worse than any role and load
local SLOW <const> = 64 * ZONE -- more than there can be in a zone

--- Lower comes first, by the place that is to be filled, and the one that a member has: in the group it has the log.
local ORDER <const> = { voter = { voter = 1, standby = 2 }, standby = { standby = 1, voter = 2 } }

--- What is chosen from: the zone of each member by its place in the list, and how many of each zone are chosen.
local function begin(world, label)
  local choice = { members = world.members, leader = world.leader, role = {}, taken = {}, zone = {}, count = {} }
  for _, server in ipairs(world.current or {}) do choice.role[server.id] = server.role end
  for i, member in ipairs(world.members) do
    local zone = member.labels[label] or ""
    choice.zone[i], choice.count[zone] = zone, 0
  end
  return choice
end

--- By its role, then by its load. Who has the place keeps it though it is slow: it would be back soon.
local function rank(choice, member, place)
  local role = choice.role[member.id]
  local order = ORDER[place][role] or 3
  if order == 1 and place == "voter" and member.id == choice.leader then order = 0 end
  return order * LOAD_MAX + math.min(member.load or 0, LOAD_MAX - 1) + (member.slow and role ~= place and SLOW or 0)
end

--- The best `most` of those who are not taken, from the zones with the fewest; among equals the lowest ids.
local function take(choice, most, place)
  local list, ranks, zone, count = {}, {}, choice.zone, choice.count
  for i, member in ipairs(choice.members) do ranks[i] = not choice.taken[i] and rank(choice, member, place) end
  while #list < most do
    local best, best_rank
    for i, own in ipairs(ranks) do
      local at = own and own + count[zone[i]] * ZONE
      if at and (not best or at < best_rank) then best, best_rank = i, at end
    end
    if not best then break end
    list[#list + 1] = choice.members[best].id
    choice.taken[best], ranks[best] = true, false
    count[zone[best]] = count[zone[best]] + 1
  end
  return list
end

--- The largest odd number of voters that there can be; two, if both vote.
local function target(choice, voters_max)
  local members, role = choice.members, choice.role
  local most = math.min(#members, voters_max)
  local both = #members == 2 and role[members[1].id] == "voter" and role[members[2].id] == "voter"
  return (most % 2 == 1 or most == 0 or both) and most or most - 1
end

local function member(id, where, load, slow)
  return { id = id, name = "node-" .. id, labels = { zone = where }, load = load, slow = slow }
end

return {
  kind = "voters",
  doc = "Chooses an odd number of Raft voters, and spreads them across zones. A running voter is replaced only if that "
    .. "spreads the voters better across zones.",
  options = { spread = { type = "string", default = "zone", doc = "node label to spread the voters across, such as "
    .. "zone" },
    dead_voter_ms = {
      type = "integer", default = 5000,
      doc = "time to wait before a failed Raft voter is replaced, in milliseconds; at least 1,000",
    },
  },

  choose = function(world, options)
    local choice = begin(world, options.spread)
    local voters = take(choice, target(choice, world.voters_max), "voter")
    local standbys = take(choice, world.standbys_max, "standby")
    return { voters = voters, standbys = standbys, dead_voter_ms = options.dead_voter_ms }
  end,

  examples = {
    {
      given = { voters_max = 5, standbys_max = 2, members = { member("a") }, current = {} },
      expect = { voters = { "a" }, standbys = {}, dead_voter_ms = 5000 },
    },
    {
      given = {
        voters_max = 5, standbys_max = 2, members = { member("a"), member("b"), member("c"), member("d") },
        current = { { id = "b", role = "voter" }, { id = "d", role = "standby" } },
      },
      expect = { voters = { "b", "d", "a" }, standbys = { "c" }, dead_voter_ms = 5000 },
    },
    {
      given = {
        voters_max = 3, standbys_max = 0, current = { { id = "a", role = "voter" } },
        members = { member("a", "x"), member("b", "x"), member("c", "y"), member("d", "z") },
      },
      expect = { voters = { "a", "c", "d" }, standbys = {}, dead_voter_ms = 5000 },
    },
    {
      given = {
        voters_max = 3, standbys_max = 0, current = {},
        members = { member("a", "x", 90), member("b", "x", 10), member("c", "y", 5), member("d", "z", 7) },
      },
      expect = { voters = { "c", "d", "b" }, standbys = {}, dead_voter_ms = 5000 },
    },
    {
      given = {
        voters_max = 3, standbys_max = 1, current = { { id = "a", role = "voter" }, { id = "d", role = "standby" } },
        members = {
          member("a", "x", 0, true), member("b", "x", 9), member("c", "y", 0, true), member("d", "z", 0, true),
          member("e", "y", 5),
        },
      },
      expect = { voters = { "a", "e", "b" }, standbys = { "d" }, dead_voter_ms = 5000 },
    },
    { -- three of five in one zone: the leader is not the one that goes
      given = {
        voters_max = 5, standbys_max = 1, leader = "a",
        members = {
          member("a", "x", 9), member("b", "x"), member("c", "x", 5), member("d", "y"), member("e", "z"),
          member("f", "z"),
        },
        current = {
          { id = "a", role = "voter" }, { id = "b", role = "voter" }, { id = "c", role = "voter" },
          { id = "d", role = "voter" }, { id = "e", role = "voter" }, { id = "f", role = "standby" },
        },
      },
      expect = { voters = { "a", "d", "e", "b", "f" }, standbys = { "c" }, dead_voter_ms = 5000 },
    },
    {
      given = {
        voters_max = 5, standbys_max = 2, members = { member("a"), member("b") },
        current = { { id = "a", role = "voter" }, { id = "b", role = "voter" }, { id = "gone", role = "voter" } },
      },
      expect = { voters = { "a", "b" }, standbys = {}, dead_voter_ms = 5000 },
    },
  },
}
