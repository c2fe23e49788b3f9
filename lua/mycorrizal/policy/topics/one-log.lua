-- Stream routing: stores several subject areas in one stream, in the order of publication. Use it for audits, and for
-- consumers that need a total order. The single partition limits the throughput to that of one node.

return {
  kind = "topics",
  doc = "Stores all messages that have one of the listed subject prefixes in a single ordered stream.",
  options = {
    stream = { type = "string", default = "log", doc = "name of the stream" },
    areas = {
      type = "string", default = "orders invoices",
      doc = 'space-separated list of subject prefixes, such as "orders"; messages with these prefixes are stored in '
      .. "the stream that the option `stream` names",
    },
    retain = { type = "string", default = "90d", doc = "retention time of messages" },
    size = { type = "string", default = "8GiB", doc = "maximum retained size of the stream" },
    replicas = { type = "integer", default = 2, doc = "number of replicas in addition to the primary" },
  },

  topic = function(_, options)
    local subjects = options.areas:gsub("%S+", "%0.>")
    local spec = ("ttl=%s size=%s hyphae=1 replicas=%d"):format(options.retain, options.size, options.replicas)
    return { streams = { { name = options.stream, subjects = subjects, options = spec } } }
  end,

  examples = {
    {
      given = { streams = {} },
      expect = {
        streams = {
          { name = "log", subjects = "orders.> invoices.>", options = "ttl=90d size=8GiB hyphae=1 replicas=2" },
        },
      },
    },
  },
}
