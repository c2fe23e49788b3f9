-- Load balancing in a queue group: members receive messages in proportion to their node's weight. A node with weight
-- 0 is a standby, and receives messages only if no other member can take them.

return {
  kind = "queue",
  doc = "Nodes receive messages in proportion to their `weight` label. Nodes with weight 0 receive messages only if no "
    .. "other node can.",
  options = { label = { type = "string", default = "weight", doc = "node label that holds the node's weight" } },

  weights = function(world, options)
    local weights = {}
    for _, member in ipairs(world.members) do
      local weight = math.tointeger(tonumber(member.labels[options.label] or 1))
      weights[member.id] = math.max(0, math.min(weight or 1, 1000))
    end
    return weights
  end,

  examples = {
    {
      given = {
        queue = "billing", here = "a",
        members = {
          { id = "a", name = "n1", labels = { weight = "2" } }, { id = "b", name = "n2", labels = {} },
          { id = "c", name = "n3", labels = { weight = "0" } },
        },
      },
      expect = { a = 2, b = 1, c = 0 },
    },
  },
}
