-- Load balancing in a queue group: prefers a member in the publisher's zone while that member keeps up, because
-- traffic between zones is slower and costs money.

return {
  kind = "queue",
  doc = "Prefers subscribers in the publisher's zone, unless they are much busier than those in other zones.",
  options = {
    label = { type = "string", default = "zone", doc = "label that identifies a node's zone" },
    times = {
      type = "integer", default = 100,
      doc = "load ratio: subscribers in other zones also receive messages once those in the publisher's zone are this "
        .. "many times busier",
    },
  },

  weights = function(world, options)
    local place, weights = nil, {}
    for _, member in ipairs(world.members) do
      if member.id == world.here then place = member.labels[options.label] end
    end
    for _, member in ipairs(world.members) do
      if place and member.labels[options.label] == place then weights[member.id] = options.times end
    end
    return weights
  end,

  examples = {
    {
      given = {
        queue = "billing", here = "a",
        members = {
          { id = "a", name = "n1", labels = { zone = "x" } }, { id = "b", name = "n2", labels = { zone = "y" } },
          { id = "c", name = "n3", labels = { zone = "x" } },
        },
      },
      expect = { a = 100, c = 100 },
    },
  },
}
