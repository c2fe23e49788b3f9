-- Topology: each cohort of nodes forms a star. Every node connects to its cohort's hub and to a standby hub, and the
-- hubs connect to each other. A cohort consists of the nodes with the same label value, or else is one of about √n
-- groups that are chosen by hash. The hub is chosen among the available nodes, so if it fails, all nodes switch to
-- the same standby.

--- How many groups for so many nodes: a power of two near √n, so that groups change only when n doubles or halves.
local function group_count(n)
  local count = 1
  while count * count * 2 < n do count = count * 2 end
  return count
end

local function unlabelled(members, label)
  local n = 0
  for _, member in ipairs(members) do
    if not member.labels[label] then n = n + 1 end
  end
  return n
end

--- Preferred by label, then by lot; ids decide where lots are equal.
local function better(a, b)
  if a.preferred ~= b.preferred then return a.preferred end
  if a.lot ~= b.lot then return math.ult(a.lot, b.lot) end
  return a.id < b.id
end

--- The best two of each cohort, and each member's cohort.
local function form(members, options)
  local groups = group_count(unlabelled(members, options.label))
  local cohorts, of = {}, {}
  for i, member in ipairs(members) do
    local lot = hash(member.id)
    local key = member.labels[options.label] or ((lot >> 8) & (groups - 1))
    local cohort = cohorts[key] or {}
    cohorts[key], of[i] = cohort, cohort
    local candidate = { i = i, id = member.id, lot = lot, preferred = member.labels[options.hub] == "true" }
    if not cohort.first or better(candidate, cohort.first) then
      cohort.first, cohort.second = candidate, cohort.first
    elseif not cohort.second or better(candidate, cohort.second) then
      cohort.second = candidate
    end
  end
  return of
end

local function member(id, cohort, hub)
  return { id = id, name = "node-" .. id, labels = { cohort = cohort, hub = hub } }
end

local function many(n)
  local members = {}
  for i = 1, n do members[i] = member(("%016x"):format(i)) end
  return members
end

return {
  kind = "topology",
  doc = "Divides the nodes into groups (cohorts), each with a hub and a standby hub. Each node connects only to the "
    .. "hubs of its group, and the hubs connect to each other.",
  options = {
    label = {
      type = "string", default = "cohort", doc = "node label whose value is the name of the node's group (cohort)",
    },
    hub = {
      type = "string", default = "hub",
      doc = 'name of the node label that marks a node as a preferred hub (relay node) when its value is "true"',
    },
    standby = {
      type = "boolean", default = true,
      doc = "also connect each node to a standby hub, which takes over if the group's hub fails",
    },
  },

  links = function(world, options)
    local hubs, standbys = {}, {}
    for i, cohort in ipairs(form(world.members, options)) do
      hubs[i] = cohort.first.i
      standbys[i] = options.standby and cohort.second and cohort.second.i or 0
    end
    return { hubs = hubs, standbys = standbys }
  end,

  examples = {
    { given = { members = { member("a") } }, expect = { hubs = { 1 }, standbys = { 0 } } },
    {
      given = { members = { member("a", "x"), member("b", "x", "true"), member("c", "y"), member("d", "x") } },
      expect = function(answer)
        assert(answer.hubs[1] == 2 and answer.hubs[2] == 2 and answer.hubs[4] == 2,
          "policy example failed: expected the node that is labelled as a hub to be its group's hub")
        assert(answer.hubs[3] == 3 and answer.standbys[3] == 0,
          "policy example failed: the only node of a group must be that group's hub")
        assert(answer.standbys[1] == answer.standbys[4] and answer.standbys[1] ~= 2,
          "policy example failed: expected the group to share one standby hub that is not its hub")
      end,
    },
    {
      given = { members = many(64) },
      expect = function(answer)
        local hubs, count = {}, 0
        for _, hub in ipairs(answer.hubs) do
          assert(answer.hubs[hub] == hub, "policy example failed: a hub must not connect through another hub")
          if not hubs[hub] then hubs[hub], count = true, count + 1 end
        end
        assert(count >= 4 and count <= 12, "about √n hubs")
      end,
    },
  },
}
