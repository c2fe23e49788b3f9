-- Placement by rendezvous hashing: each member gets a score ("lot") for each hypha (shard), and the members with the
-- best scores hold the hypha.
--
-- Scores alone would give some members about 10 % more than others, and a new member might have to copy that much
-- extra data. Each member is therefore limited to its fair share. A hypha stays in place for as long as possible. A
-- new member takes the hyphae for which its scores win most clearly, from members that exceed their share. Nothing
-- else moves.
--
-- For a large septum or cluster, each hypha considers only its best few members, so that the work in Lua grows with
-- the number of copies and not with hyphae times members.

local SPARE <const> = 0.97 -- who has so much of its share is left alone
local STEPS <const> = 64   -- of how clearly a lot wins
local FEW <const> = 4      -- for each member
local MANY <const> = 100   -- members
local PAIRS <const> = 8192 -- of a hypha and a member, up to which all are scored in Lua; fewer with many copies

--- Members with a weight above zero; all of them when there is none.
local function fit(members)
  local some = {}
  for _, member in ipairs(members) do
    local weight = member.weight or 1
    if weight > 0 then some[#some + 1] = { id = member.id, labels = member.labels, weight = weight } end
  end
  if #some > 0 then return some end
  for i, member in ipairs(members) do some[i] = { id = member.id, labels = member.labels, weight = 1 } end
  return some
end

--- The lots: draw(i, h) is that of member i, from 0 to 1, the best one in proportion to its weight.
local function drawing(world, members)
  local seeds, powers = {}, {}
  for i, member in ipairs(members) do seeds[i], powers[i] = world.septum .. "/" .. member.id, 1 / member.weight end
  return function(i, h) return (((hash(seeds[i], h) >> 11) + 0.5) / (1 << 53)) ^ powers[i] end
end

--- Are there so many members that most have nothing? Then what lies somewhere stays there.
local function is_sparse(world, members)
  return #members > MANY and #members > world.hyphae * world.copies
end

--- Those who draw for a hypha then: who holds it, and as many others as can be asked for each.
local function draw_some(world, members, current, h)
  local some, at, there = {}, hash(world.septum, h) >> 11, {}
  for n, i in ipairs(current) do some[n], there[i] = members[i], true end
  for k = 1, MANY do
    local i = (at + k) % #members + 1
    if not there[i] then some[#some + 1] = members[i] end
  end
  return some
end

--- For a large input, returns the best few members of each hypha, as positions in `members`. Nodes of an older version
--- have no rendezvous(), and consider all members.
local function shortlists(world, members, places)
  local considered = is_sparse(world, members) and MANY or #members
  if not rendezvous or world.hyphae * considered * math.max(world.copies / 2, 1) <= PAIRS then return nil end
  local weights = {}
  for i, member in ipairs(members) do weights[i] = member.weight end
  local lists = rendezvous(world, members, world.copies + 4, world.spread, weights)
  for _, list in ipairs(lists) do
    for n = 1, #list do list[n] = places[list[n]] end
  end
  return lists
end

--- Chooses the holders of a hypha: the current ones first, then those of the shortlist that have room.
local function choose(world, members, places, current, shortlist, room)
  local some, scores, holds = {}, {}, {}
  for n, i in ipairs(current) do some[n], scores[n], holds[i] = members[i], 2, true end
  for _, i in ipairs(shortlist) do
    if not holds[i] then some[#some + 1], scores[#some + 1] = members[i], room[i] end
  end
  local chosen = pick(some, world.copies, world.spread, scores)
  local same = #chosen == #current
  for n, id in ipairs(chosen) do
    chosen[n] = places[id]
    same = same and holds[chosen[n]]
  end
  return same and current or chosen
end

--- Each member's share of `count`; nobody can have more than `most`. Where there are few for each, what is left over
--- goes to those whose lots for the whole septum are the best: so small septa lie evenly, too, whoever was away.
local function shares(members, draw, count, most)
  local sum, share, rest, few = 0, {}, count, count < FEW * #members
  for _, member in ipairs(members) do sum = sum + member.weight end
  for i, member in ipairs(members) do
    share[i] = math.min(math.floor(count * member.weight / sum), most)
    rest = rest - share[i]
  end
  if not few or rest <= 0 then return share end
  local lots, order = {}, {}
  for i in ipairs(members) do lots[i], order[i] = share[i] < most and draw(i, 0) or -1, i end
  table.sort(order, function(a, b) return lots[a] > lots[b] end)
  for n = 1, math.min(rest, #order) do
    local i = order[n]
    if share[i] < most then share[i] = share[i] + 1 end
  end
  return share
end

--- Gives member i hyphae of those who have more than their share, until it has its own. False: nobody gave any.
local function fill_up(world, draw, loads, share, i, loser, give)
  local losers, steps, counts, before = {}, {}, {}, loads[i]
  for step = 0, STEPS do counts[step] = 0 end
  for h = 1, world.hyphae do
    local j = loser(i, h)
    if j then
      local step = math.floor((draw(i, h) - draw(j, h) + 1) / 2 * STEPS)
      losers[h], steps[h], counts[step] = j, step, counts[step] + 1
    end
  end
  for step = STEPS, 0, -1 do
    for h = 1, counts[step] > 0 and loads[i] < share[i] and world.hyphae or 0 do
      local j = steps[h] == step and losers[h]
      if j and loads[i] < share[i] and loads[j] > share[j] then
        give(i, h, j)
        loads[i], loads[j] = loads[i] + 1, loads[j] - 1
      end
    end
  end
  return loads[i] > before
end

--- Like fill_up() for all members at once, but a hypha is offered only to the members in its list.
local function fill_from_lists(lists, loads, share, loser, give)
  local lacks = {}
  for i, wanted in ipairs(share) do lacks[i] = loads[i] < wanted * SPARE end
  for h, list in ipairs(lists) do
    for n = 1, #list do
      local i = list[n]
      local j = lacks[i] and loser(i, h)
      if j then
        give(i, h, j)
        loads[i], loads[j] = loads[i] + 1, loads[j] - 1
        lacks[i] = loads[i] < share[i]
      end
    end
  end
end

--- loser(i, h): who could give hypha h to member i, if anybody; give(i, h, j): member j does.
local function even_out(world, draw, loads, share, lists, loser, give)
  if is_sparse(world, share) then return end
  if lists then return fill_from_lists(lists, loads, share, loser, give) end
  for i, wanted in ipairs(share) do
    local more = loads[i] < wanted * SPARE
    while more and loads[i] < wanted do more = fill_up(world, draw, loads, share, i, loser, give) end
  end
end

--- Who holds each hypha, as places in `members`, and whether shortlists were used.
local function hold(world, members, draw)
  local copies, places, held, loads = math.min(world.copies, #members), {}, {}, {}
  local share, label = shares(members, draw, world.hyphae * copies, world.hyphae), world.spread
  local sparse = is_sparse(world, members)
  local room = {} -- 1: it has less than its share, and goes first
  for i, member in ipairs(members) do places[member.id], loads[i], room[i] = i, 0, share[i] > 0 and 1 or 0 end
  local lists = shortlists(world, members, places)
  for h = 1, world.hyphae do
    local current, lots = {}, {}
    for _, id in ipairs(world.current[h] or {}) do current[#current + 1] = places[id] end
    local open = #current ~= copies or label -- else it is left as it is
    if open and lists then
      current = choose(world, members, places, current, lists[h], room)
    elseif open then
      local some = sparse and draw_some(world, members, current, h) or members
      for n, member in ipairs(some) do
        local i = sparse and places[member.id] or n
        lots[n] = draw(i, h) + room[i]
        for _, holder in ipairs(current) do lots[n] = lots[n] + (holder == i and 2 or 0) end
      end
      current = pick(some, copies, label, lots)
      for n, id in ipairs(current) do current[n] = places[id] end
    end
    for _, i in ipairs(current) do
      loads[i] = loads[i] + 1
      if loads[i] >= share[i] then room[i] = 0 end
    end
    held[h] = current
  end
  even_out(world, draw, loads, share, lists, function(i, h)
    local found, alike
    for _, j in ipairs(held[h]) do
      if j == i then return end
      if label and members[i].labels[label] == members[j].labels[label] then alike = j end
      if loads[j] > share[j] and not (found and draw(found, h) < draw(j, h)) then found = j end
    end
    if alike then return loads[alike] > share[alike] and alike end -- only that one makes room in its zone
    return found
  end, function(i, h, j)
    for n, holder in ipairs(held[h]) do
      if holder == j then held[h][n] = i end
    end
  end)
  return held, lists ~= nil
end

--- Puts who leads it first.
local function lead(world, members, draw, held, large)
  local share, leads = shares(members, draw, world.hyphae, world.hyphae), {}
  for i in ipairs(members) do leads[i] = 0 end
  local function promote(i, h)
    for n, holder in ipairs(held[h]) do
      if holder == i then held[h][1], held[h][n] = i, held[h][1] end
    end
  end
  for h = 1, world.hyphae do
    local best
    for _, i in ipairs(held[h]) do
      if members[i].id == (world.current[h] or {})[1] then
        best = i
        break
      end
      if not best or leads[i] - share[i] < leads[best] - share[best] then best = i end
    end
    promote(best, h)
    leads[best] = leads[best] + 1
  end
  even_out(world, draw, leads, share, large and held, function(i, h)
    for n, j in ipairs(held[h]) do
      if j == i then return n > 1 and leads[held[h][1]] > share[held[h][1]] and held[h][1] end
    end
  end, promote)
end

local function member(id, weight, zone)
  return { id = id, name = "node-" .. id, labels = { zone = zone }, weight = weight or 1.0 }
end

return {
  kind = "placement",
  doc = "Spreads shards evenly by rendezvous hashing. When a node joins, shards move only to the new node, never "
    .. "between existing nodes.",

  place = function(world)
    local members = fit(world.members)
    local draw = drawing(world, members)
    local map, large = hold(world, members, draw)
    if world.copies > 1 and #members > 1 then lead(world, members, draw, map, large) end
    for _, holders in ipairs(map) do
      for n, i in ipairs(holders) do holders[n] = members[i].id end
    end
    return map
  end,

  examples = {
    {
      given = { septum = "carts", hyphae = 2, copies = 2, members = { member("a") }, current = {} },
      expect = { { "a" }, { "a" } },
    },
    {
      given = {
        septum = "carts", hyphae = 64, copies = 2, members = { member("a"), member("b"), member("c") },
        current = {},
      },
      expect = function(map)
        local primaries = { a = 0, b = 0, c = 0 }
        for _, ids in ipairs(map) do
          assert(#ids == 2 and ids[1] ~= ids[2], "policy example failed: expected each shard on two different nodes")
          primaries[ids[1]] = primaries[ids[1]] + 1
        end
        for id, count in pairs(primaries) do assert(count >= 8, id .. " is the primary of too few shards") end
      end,
    },
    {
      given = { septum = "carts", hyphae = 64, copies = 1, members = { member("a"), member("b", 0) }, current = {} },
      expect = function(map)
        for _, ids in ipairs(map) do assert(ids[1] == "a", "a node with weight 0 must not be a primary") end
      end,
    },
    {
      given = {
        septum = "carts", hyphae = 64, copies = 2, current = {}, spread = "zone",
        members = { member("a", 1, "x"), member("b", 1, "x"), member("c", 1, "y") },
      },
      expect = function(map)
        for _, ids in ipairs(map) do
          assert(ids[1] == "c" or ids[2] == "c", "policy example failed: expected one replica in zone y")
        end
      end,
    },
  },
}
