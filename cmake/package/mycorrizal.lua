-- Configuration of the node that systemd runs (see `systemctl status mycorrizal`).
-- This file is Lua. Use env "NAME" to read an environment variable.
--
--     mycorrizal check --config /etc/mycorrizal/mycorrizal.lua     reports errors in this file
--     systemctl reload mycorrizal                                  applies log, labels, tls_mode and certificates
--     systemctl restart mycorrizal                                 applies all other options
--
-- A line that begins with "--" shows an option with its default or an example. See also `mycorrizal run --help`.

return {
  -- ── Identity and addresses ──

  data = "/var/lib/mycorrizal", -- data directory; also holds pulse.sock, to which `pulse` connects
  listen = "127.0.0.1:7946", -- peer address, TCP and UDP. In a cluster, use a reachable address and set `tls`
  -- name = "…",             -- node name, unique in the cluster (default: the hostname)
  -- cluster = "default",    -- cluster name; nodes of other clusters are rejected
  -- advertise = "…",        -- HOST:PORT that peers connect to, if it differs from `listen`
  -- admin = "…",            -- HOST:PORT for pulse over TCP (default: only the socket in the data directory)
  -- labels = { zone = "a" }, -- labels for use by policies (default: none)

  -- ── Cluster ── without `join`, the node forms a single-node cluster

  -- join = { "10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946" }, -- or { dns = "shop.internal" }, { srv = "…" }, …
  -- expect = 3,             -- bootstrap the cluster when this many new nodes have met; must match on all nodes
  -- no_rejoin = false,      -- true: fail to start if the data is corrupt, instead of moving it aside and rejoining

  -- ── Security ── `mycorrizal init` creates a CA and keys; `mycorrizal token` admits one more node

  -- tls = "…",              -- directory with ca.pem, node.pem and node.key
  --                         -- (default: /var/lib/mycorrizal/NAME.tls, if it exists)
  -- tls_mode = "require",   -- "accept", then "prefer", while TLS is being enabled in a running cluster
  -- token = env "TOKEN",    -- token with which a node that has no certificate requests one through `join`
  -- key = "…",              -- file of gossip encryption keys (default: gossip.key in the TLS directory)
  -- insecure_network = false, -- true: allow a reachable address without TLS; peers are not authenticated

  -- ── Storage ──

  -- store = "…",            -- object store for backup and restore: "file:/mnt/x" or "s3://BUCKET/PREFIX"
  -- store_key = "…",        -- encryption keys for the object store: a file or "env:NAME" (default: no encryption)
  -- diskless = false,       -- true: for instances that never keep their data directory; requires `store`
  -- store_lease = "10s",    -- with `diskless`, the period of the cluster's lease on the object store
  -- shutdown_upload = "50s", -- time limit for the last uploads; keep it below the service's TimeoutStopSec
  -- feature_hold = "24h",   -- how long an upgrade can be undone: a duration, "0s" or "manual"
  -- value_size_max = "8MiB", -- maximum size of one value
  -- disk_reserve = "64MiB", -- with less free disk space, streams reject new messages
  -- memory = "2GiB",        -- near this limit, caches evict and other writes fail
  -- no_nap = false,         -- true: disable idle mode
  -- script_time = "5s",     -- CPU time limit for one Redis script
  -- script_memory = "128MiB", -- memory limit for all Redis scripts together
  -- septa = {               -- key-value buckets to create if they do not exist
  --   carts = { kind = "durable", replicas = 1 },
  --   pages = { kind = "cache", size = "256MiB" },
  -- },

  -- ── Policies, modules and workflows ──

  -- policies = { persistence = "every-second" }, -- applied if a different policy is active
  -- modules = { "metrics" }, -- or with options: { { "metrics", listen = "127.0.0.1:7948" } }
  -- workflows = { "/etc/mycorrizal/orders.lua" }, -- data pipelines; see docs/moving-data.md
  -- control = "https://…",  -- run as a daemon of this control plane; get `token` from `pulse daemon invite`
  -- control_ca = "…",       -- CA certificates that verify the control plane (default: the system's)
  -- timeout = "5s",         -- default timeout of every call
  -- lease = "300ms",        -- minimum lease duration; applies only when the cluster is bootstrapped
  -- no_lua = false,         -- true: run without Lua, which disables pulse, `septa` and the features of this section
  -- lua_time = "10s",       -- how long Lua code may block the event loop before it is aborted
  -- lua_path = "…",         -- directory whose files override the library's built-in Lua files (default: none)

  -- ── Logging ──

  -- log = "info",           -- trace, debug, info, warn, error or off; read the log with journalctl -u mycorrizal
  -- log_format = "text",    -- or "json"
  -- events_max = 4096,      -- number of events retained in memory for `pulse events`
}
