-- Discovery through a fixed host name or address and a port. The name is resolved repeatedly, so its address can
-- change.

return {
  kind = "discovery",
  doc = "Contacts a fixed HOST:PORT. The host name is resolved again for each attempt, and all of its addresses are "
    .. "tried.",
  options = {
    server = { type = "string", default = "", doc = "ADDRESS:PORT of a DNS server to use instead of the system's" },
  },

  discover = function(world, options)
    local host, port = world.address:match("^(.+):(%d+)$")
    return world.kit.addresses(host, tonumber(port), options.server)
  end,

  examples = {
    { given = { address = "10.0.0.1:7946" }, expect = { "10.0.0.1:7946" } },
    {
      given = { address = "db1:7946", answers = { ["resolve db1 A"] = { "10.0.0.1" }, ["resolve db1 AAAA"] = {} } },
      expect = { "10.0.0.1:7946" },
    },
  },
}
