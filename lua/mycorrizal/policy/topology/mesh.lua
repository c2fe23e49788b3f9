-- Topology: every node connects to every other node, so each of n nodes has n - 1 connections. This is the default,
-- and the node applies it without evaluating a policy.

return {
  kind = "topology",
  doc = "Full mesh: each node connects to all other nodes.",

  links = function() return { mesh = true } end,

  examples = {
    {
      given = { members = { { id = "a", name = "n1", labels = {} }, { id = "b", name = "n2", labels = {} } } },
      expect = { mesh = true },
    },
  },
}
