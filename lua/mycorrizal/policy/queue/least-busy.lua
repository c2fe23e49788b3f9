-- Load balancing in a queue group: the least busy member receives the next message, regardless of its location.

return {
  kind = "queue",
  doc = "The least busy member receives the next message; all members have the same weight.",

  weights = function() return {} end,

  examples = {
    { given = { queue = "billing", here = "a", members = { { id = "a", name = "n1", labels = {} } } }, expect = {} },
  },
}
