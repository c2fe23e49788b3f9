-- Leader election: the candidate with the highest priority wins, and then a candidate with the label `preferred`. The
-- current leader stays only if it ties on both. A leadership therefore returns to the preferred node when that node
-- is a candidate again. The `cooldown` option of a campaign limits how often this happens.

local function rank(candidate, label)
  return candidate.slow and -math.huge or candidate.priority or 0, candidate.labels[label] and 1 or 0
end

return {
  kind = "election",
  doc = "Elects the candidate with the highest priority. A tie goes to a node that has the label `preferred` (see the "
    .. "option `label`), then to the current leader, then to the node that leads the fewest elections.",
  options = { label = { type = "string", default = "preferred", doc = "label that marks the preferred leaders" } },

  elect = function(world, options)
    local best, best_priority, best_label
    local function beats(candidate, priority, label)
      if not best then return true end
      if priority ~= best_priority then return priority > best_priority end
      if label ~= best_label then return label > best_label end
      if best.id == world.holder or candidate.id == world.holder then return candidate.id == world.holder end
      if candidate.leads ~= best.leads then return candidate.leads < best.leads end
      return candidate.id < best.id
    end
    for _, candidate in ipairs(world.candidates) do
      local priority, label = rank(candidate, options.label)
      if beats(candidate, priority, label) then best, best_priority, best_label = candidate, priority, label end
    end
    return best and best.id
  end,

  examples = {
    {
      given = {
        name = "report", holder = "a", leaderships = {},
        candidates = {
          { id = "a", name = "n1", labels = {}, leads = 1, priority = 0, slow = false },
          { id = "b", name = "n2", labels = {}, leads = 5, priority = 3, slow = false },
        },
      },
      expect = "b",
    },
    {
      given = {
        name = "report", holder = "a", leaderships = {},
        candidates = {
          { id = "a", name = "n1", labels = {}, leads = 1, priority = 0, slow = false },
          { id = "b", name = "n2", labels = { preferred = "true" }, leads = 5, priority = 0, slow = false },
        },
      },
      expect = "b",
    },
    {
      given = {
        name = "report", holder = "b", leaderships = {},
        candidates = {
          { id = "a", name = "n1", labels = {}, leads = 0, priority = 2, slow = false },
          { id = "b", name = "n2", labels = {}, leads = 5, priority = 2, slow = false },
        },
      },
      expect = "b",
    },
    { given = { name = "report", candidates = {}, leaderships = {} }, expect = function(id) return id == nil end },
  },
}
