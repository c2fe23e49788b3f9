-- The node that systemd runs here: systemctl status mycorrizal. This is Lua: env "NAME" reads a variable of the
-- environment.
--
--     mycorrizal check --config /etc/mycorrizal/mycorrizal.lua     says what is wrong with it
--     systemctl reload mycorrizal                                  applies log, labels, tls_mode and certificates
--     systemctl restart mycorrizal                                 applies all other options
--
-- A line that begins with "--" shows an option and its default; `mycorrizal run --help` has the same list.

return {
  -- ── Who it is, and where ──

  data = "/var/lib/mycorrizal", -- what this node keeps, and pulse.sock, by which `pulse` reaches it
  listen = "127.0.0.1:7946", -- for peers, TCP and UDP. With others: an address that they reach, and certificates (tls)
  -- name = "…",             -- unique in the cluster; default: the host's name
  -- cluster = "default",    -- nodes of other clusters are refused
  -- advertise = "…",        -- HOST:PORT that peers dial, when it is not what is listened on
  -- admin = "…",            -- HOST:PORT for pulse, over TCP; default: only the socket in the data folder
  -- labels = { zone = "a" }, -- for policies; default: none

  -- ── Its cluster ── without `join` it is a cluster of its own

  -- join = { "10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946" }, -- or { dns = "shop.internal" }, { srv = "…" }, …
  -- expect = 3,             -- form the cluster once so many new nodes have met; the same on all of them
  -- no_rejoin = false,      -- true: with damaged data do not start, rather than set it aside and join anew

  -- ── Who gets in ── `mycorrizal init` makes a CA and keys, `mycorrizal token` lets one more node in

  -- tls = "…",              -- folder with ca.pem, node.pem, node.key; default: /var/lib/mycorrizal/NAME.tls, if there
  -- tls_mode = "require",   -- "accept", then "prefer", while TLS is being enabled in a running cluster
  -- token = env "TOKEN",    -- to get a certificate from a node of `join`, when there is none
  -- key = "…",              -- file of keys that seal gossip; default: gossip.key beside the certificates
  -- insecure_network = false, -- true: listen without TLS where other machines can come, and let in whoever does

  -- ── What it stores ──

  -- store = "…",            -- from which a whole cluster comes back: "file:/mnt/x" or "s3://BUCKET/PREFIX"
  -- store_key = "…",        -- file of keys that seal what goes there, or "env:NAME"; default: it is not sealed
  -- value_size_max = "8MiB", -- of one value
  -- disk_reserve = "64MiB", -- with less left on the disk, streams take no new messages
  -- memory = "2GiB",        -- near this limit, caches evict and other writes fail
  -- no_nap = false,         -- true: the cluster stays awake while nothing happens
  -- script_time = "5s",     -- of the processor, for a script of Redis' clients
  -- script_memory = "128MiB", -- that those scripts have together
  -- septa = {               -- created when they are not there
  --   carts = { kind = "durable", replicas = 1 },
  --   pages = { kind = "cache", size = "256MiB" },
  -- },

  -- ── What it does ──

  -- policies = { persistence = "every-second" }, -- applied when another one is in force
  -- modules = { "metrics" }, -- or with options: { { "metrics", listen = "127.0.0.1:7948" } }
  -- workflows = { "/etc/mycorrizal/orders.lua" }, -- what they move: docs/moving-data.md
  -- control = "https://…",  -- makes it a daemon of the control plane there; `token` is that of `pulse daemon invite`
  -- control_ca = "…",       -- file of certificates to trust in its place; default: those of the system
  -- timeout = "5s",         -- default deadline of every call
  -- lease = "300ms",        -- of all that a node leads; only counts when the cluster is formed
  -- no_lua = false,         -- true: neither Lua nor pulse, and nothing of this section and of septa
  -- lua_path = "…",         -- folder of the Lua layer; default: where it is installed

  -- ── What it says ──

  -- log = "info",           -- trace, debug, info, warn, error, off: journalctl -u mycorrizal
  -- log_format = "text",    -- or "json"
  -- events_max = 4096,      -- events kept in memory for `pulse events`
}
