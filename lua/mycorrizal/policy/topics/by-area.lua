-- Stream routing: stores each subject area (the first token of a subject) in its own stream. Copy this file, list
-- your areas in it, and install it with `pulse policy apply`.

return {
  kind = "topics",
  doc = "Stores each message in a stream named after the first part of its subject. The second part is the partition "
    .. "key: orders.42.paid goes to the stream orders, with the key 42.",
  options = {
    areas = {
      type = "string", default = "orders invoices",
      doc = 'space-separated list of subject prefixes, such as "orders"; messages with these prefixes are stored in '
      .. "streams",
    },
    retain = { type = "string", default = "7d", doc = "retention time of messages" },
    size = { type = "string", default = "4GiB", doc = "maximum size of each stream" },
    message = { type = "string", default = "1MiB", doc = "maximum size of one message" },
    partitions = { type = "integer", default = 4, doc = "number of partitions per stream" },
    replicas = { type = "integer", default = 2, doc = "number of replicas in addition to the primary" },
    level = {
      type = "string", default = "disk",
      doc = "durability level: where a message must be stored before it is acknowledged",
    },
  },

  topic = function(_, options)
    local streams = {}
    for area in options.areas:gmatch "%S+" do
      streams[#streams + 1] = {
        name = area, subjects = area .. ".>",
        options = ("ttl=%s size=%s value_size=%s hyphae=%d replicas=%d level=%s key=2"):format(options.retain,
          options.size, options.message, options.partitions, options.replicas, options.level),
      }
    end
    return { streams = streams }
  end,

  examples = {
    {
      given = { streams = {} },
      expect = function(answer)
        local orders = answer.streams[1]
        return #answer.streams == 2 and orders.name == "orders" and orders.subjects == "orders.>"
      end,
    },
  },
}
