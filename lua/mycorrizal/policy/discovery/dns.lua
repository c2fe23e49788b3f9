-- Discovery through a DNS name that resolves to all nodes, such as a Kubernetes headless service.

return {
  kind = "discovery",
  doc = "Finds nodes through the A and AAAA records of a DNS name, given as NAME or NAME:PORT. The port defaults to "
    .. "this node's own.",
  options = {
    port = {
      type = "integer", default = 0,
      doc = "port of the other nodes, if the DNS name is given without a port; 0 uses this node's own port",
    },
    server = { type = "string", default = "", doc = "ADDRESS:PORT of a DNS server to use instead of the system's" },
  },

  discover = function(world, options)
    local name, port = world.address:match("^(.-):(%d+)$")
    port = tonumber(port) or options.port ~= 0 and options.port or world.port
    return world.kit.addresses(name or world.address, port, options.server)
  end,

  examples = {
    {
      given = {
        address = "shop.internal", port = 7946,
        answers = {
          ["resolve shop.internal A"] = { "10.0.0.1", "10.0.0.2" }, ["resolve shop.internal AAAA"] = { "fd00::1" },
        },
      },
      expect = { "10.0.0.1:7946", "10.0.0.2:7946", "[fd00::1]:7946" },
    },
    {
      given = {
        address = "shop.internal:7000", port = 7946, answers = { ["resolve shop.internal A"] = { "10.0.0.1" } },
      },
      expect = { "10.0.0.1:7000" },
    },
  },
}
