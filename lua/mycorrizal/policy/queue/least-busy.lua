-- Load balancing in a queue group: the least busy member receives the next message, regardless of its location.

return {
  kind = "queue",
  doc = "Sends each message to the least busy member of the queue group.",

  weights = function() return {} end,

  examples = {
    { given = { queue = "billing", here = "a", members = { { id = "a", name = "n1", labels = {} } } }, expect = {} },
  },
}
