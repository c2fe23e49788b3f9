-- The official NATS clients on three nodes, with a work queue, a watched bucket and an object store.
-- Run it with `scripts/interop nats`.

local failover <const> = require "spec.support.nats_failover"

local BUILT <const> = "build/nats-clients/"
local CLIENTS <const> = {
  { "Go", { "nats", "wss" }, { BUILT .. "nats-go" } },
  { "Python", { "nats", "tls" }, { BUILT .. "python/bin/python", "-u", "spec/interop/nats/nats_py.py" } },
  { "JavaScript", { "nats", "wss" }, failover.javascript() },
}

describe("through four node failures and a graceful shutdown,", function()
  for _, client in ipairs(CLIENTS) do
    local name <const>, schemes <const>, command <const> = table.unpack(client)
    for _, scheme in ipairs(schemes) do
      it(("the %s client over %s loses nothing that was acknowledged"):format(name, scheme), function()
        local run <close> = failover.new(scheme)
        run:begin(command)
        for _, stream in ipairs { "JOBS", "KV_items", "OBJ_files" } do run:kill_primary(stream) end
        run:kill_client_node()
        run:stop_client_node()
        run:check_writes()
      end)
    end
  end
end)
