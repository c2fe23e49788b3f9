-- The table of API routes, each of which runs a `pulse` command. Arguments and options are passed by name: in the path,
-- in the query string of a read, or in the JSON body of a write.
--
--     { METHOD, PATH below /api/v1, COMMAND, row_key = the field that identifies a row, if the result is a list }
--
-- Versioned resources support conditional writes; see etag.lua.

---@class control.call
---@field [1] string the HTTP method
---@field [2] string the path pattern
---@field [3] string the name of the command
---@field row_key string? the field that identifies a row; pagination uses it
---@field lists_all boolean? all rows are returned, unless the client requests a page
---@field daemons_field string? the field of a row that names the daemons whose live metrics the row contains
---@field watch_interval_ms number? how often /watch polls this call (default: 500)
---@field limit_option string? the option that limits the number of items (default: 100, at most 1,000)
---@field allowed_options table<string, true>? the options that a client may set (default: all)
---@field select_by string? the call returns only the row in which this field equals the path parameter
---@field json boolean? the command returns its data only with the option --json
---@field is_text boolean? the argument is a file's contents, so the command must not read files on this machine

---@type control.call[]
return {
  { "GET", "/status", "status" },
  { "GET", "/findings", "doctor", watch_interval_ms = 2000 },
  { "GET", "/nodes", "nodes", row_key = "name" },
  { "GET", "/top", "top" },
  { "GET", "/hyphae", "hyphae" },
  { "GET", "/members", "members", row_key = "name" },
  { "DELETE", "/members/:member", "remove" },
  { "GET", "/leaders", "leaders", row_key = "subsystem" },
  { "GET", "/locks", "locks", row_key = "name" },
  { "GET", "/topology", "topology" },
  { "GET", "/services", "services" },
  { "GET", "/features", "features" },
  { "GET", "/config", "config", row_key = "option" },
  { "GET", "/metrics", "metrics" },
  { "GET", "/metrics/history", "metrics history", row_key = "time_ms" },

  { "GET", "/workflows", "workflow list", row_key = "name", daemons_field = "daemons" },
  { "GET", "/workflows/:name", "workflow show" },
  { "GET", "/workflows/:name/log", "workflow log" },
  { "GET", "/workflows/:name/positions", "workflow positions" },
  { "POST", "/workflows/:name/start", "workflow start" },
  { "POST", "/workflows/:name/restart", "workflow restart" },
  { "POST", "/workflows/:name/stop", "workflow stop" },
  { "POST", "/workflows/:name/pause", "workflow pause" },

  { "GET", "/connectors", "workflow connectors", row_key = "id" },
  { "GET", "/connections", "workflow connections", row_key = "name" },
  { "GET", "/definitions", "workflow published", row_key = "name" },
  { "POST", "/definitions", "workflow apply", is_text = true },
  { "POST", "/definitions/check", "workflow check", is_text = true },
  { "POST", "/definitions/try", "workflow try" },
  { "GET", "/definitions/:name", "workflow source" },
  { "GET", "/definitions/:name/diff", "workflow diff" },
  { "DELETE", "/definitions/:name", "workflow remove" },
  { "GET", "/definitions/:name/versions", "workflow versions", row_key = "version" },
  { "POST", "/definitions/:name/rollback", "workflow rollback" },
  { "POST", "/definitions/:name/move", "workflow move" },
  { "POST", "/definitions/:name/rollout", "workflow rollout" },
  { "GET", "/rollouts", "workflow rollouts", row_key = "name" },

  { "GET", "/daemons", "daemon list", row_key = "name", daemons_field = "name" },
  { "GET", "/daemons/:name", "daemon show", daemons_field = "name" },
  { "POST", "/daemons/invitations", "daemon invite" },
  { "DELETE", "/daemons/:name", "daemon revoke" },
  { "PATCH", "/daemons/:name", "daemon label" },
  { "POST", "/daemons/:name/remove", "daemon remove" },
  { "GET", "/invitations", "daemon invitations", row_key = "id" },
  { "DELETE", "/invitations/:id", "daemon withdraw" },
  { "GET", "/daemons/:name/log", "daemon log", allowed_options = { lines = true } },

  { "GET", "/failed", "failed list", row_key = "key" },
  { "GET", "/failed/reasons", "failed reasons" },
  { "POST", "/failed/try", "failed try" },
  { "POST", "/failed/retry", "failed retry" },
  { "POST", "/failed/discard", "failed discard" },
  { "GET", "/failed/records/*key", "failed show" },
  { "PUT", "/failed/records/*key", "failed edit" },
  { "DELETE", "/failed/records/*key", "failed discard" },

  { "GET", "/septa", "septa", row_key = "name" },
  { "POST", "/septa", "septum create" },
  { "GET", "/septa/:name", "septum" },
  { "PATCH", "/septa/:name", "septum alter" },
  { "DELETE", "/septa/:name", "septum delete" },
  {
    "GET", "/septa/:septum/keys", "scan", limit_option = "limit",
    allowed_options = {
      limit = true, cursor = true, start = true, stop = true, sorted = true, reverse = true, types = true,
    },
  },
  { "GET", "/septa/:septum/keys/*key", "get", allowed_options = { version = true } },
  {
    "PUT", "/septa/:septum/keys/*key", "put",
    allowed_options = { ttl = true, ["if-absent"] = true, ["if-version"] = true },
  },
  { "DELETE", "/septa/:septum/keys/*key", "del", allowed_options = { ["if-version"] = true } },
  { "GET", "/septa/:septum/value", "value show" },
  { "PUT", "/septa/:septum/value", "value set" },
  { "DELETE", "/septa/:septum/value", "value delete" },
  { "POST", "/septa/:septum/expire", "expire", allowed_options = {} },
  { "POST", "/septa/:septum/commit", "commit", allowed_options = {} },

  { "GET", "/streams", "streams", row_key = "name" },
  { "POST", "/streams", "stream create" },
  { "DELETE", "/streams/:name", "stream delete" },
  { "GET", "/streams/:stream/consumers", "consumers" },
  { "POST", "/streams/:stream/seek", "stream seek" },
  { "GET", "/streams/:stream/browse", "stream browse" },
  { "GET", "/consumers", "consumers", row_key = "id", lists_all = true },
  {
    "GET", "/streams/:stream/messages", "replay", limit_option = "count",
    allowed_options = { count = true, from = true, since = true },
  },
  { "POST", "/streams/:stream/messages", "stream publish", allowed_options = { id = true, key = true } },
  { "GET", "/streams/:stream/dead-letters", "dlq list" },
  { "POST", "/streams/:stream/dead-letters/retry", "dlq retry" },

  { "POST", "/messages", "pub", allowed_options = { headers = true, delay = true, id = true } },
  { "GET", "/delayed", "delayed" },
  { "DELETE", "/delayed/:id", "delayed cancel" },
  { "GET", "/schedules", "cron list", row_key = "id" },
  { "POST", "/schedules", "cron add" },
  { "POST", "/schedules/:name/pause", "cron pause" },
  { "POST", "/schedules/:name/resume", "cron resume" },
  { "POST", "/schedules/:name/fire", "cron fire" },
  { "DELETE", "/schedules/:name", "cron remove" },
  { "GET", "/jobs", "jobs" },
  { "GET", "/jobs/:queue", "jobs list", row_key = "id" },
  { "POST", "/jobs/:queue", "jobs push" },
  { "POST", "/jobs/:queue/retry", "jobs retry" },
  { "POST", "/jobs/:queue/pause", "jobs pause" },
  { "POST", "/jobs/:queue/resume", "jobs resume" },
  { "POST", "/jobs/:queue/limit", "jobs limit" },
  { "POST", "/jobs/:queue/cancel", "jobs cancel" }, -- for the IDs "." and "..", which clients remove from a path
  { "DELETE", "/jobs/:queue/:id", "jobs cancel" },

  { "GET", "/policies", "policy list" },
  { "POST", "/policies/check", "policy check" },
  { "POST", "/policies/try", "policy try" },
  { "POST", "/policies/apply", "policy apply" },
  { "GET", "/policies/:kind", "policy show" },
  { "GET", "/policies/:kind/history", "policy history", row_key = "version" },
  { "POST", "/policies/:kind/rollback", "policy rollback" },

  { "GET", "/users", "user list", row_key = "name" },
  { "GET", "/users/:name", "user list", select_by = "name" },
  { "PUT", "/users/:name", "user set" },
  { "DELETE", "/users/:name", "user remove" },
  { "GET", "/roles", "role list", row_key = "name" },
  { "GET", "/roles/:name", "role list", select_by = "name" },
  { "PUT", "/roles/:name", "role set" },
  { "DELETE", "/roles/:name", "role remove" },
  { "GET", "/audit", "audit" },
  { "GET", "/backups", "backup list", json = true },
}
