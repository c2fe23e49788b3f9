-- The manifest of the control module: the commands, permissions, policies and hooks that it adds to the core.

---@class myco.node
---@field private remote_commands myco.fleet.remote_commands? runs commands on daemons
---@field private live_status myco.fleet.live_status? the status of the daemons that users are watching
---@field private history table[]? on a control node, the cluster's throughput in the last hour

local function try_policy(...) return require("mycorrizal.fleet.policy_preview").try(...) end
local function pending_assignments(...)
  return require("mycorrizal.fleet.policy_preview").describe_pending_moves(...)
end

---@type myco.manifest
return {
  order = 3,
  commands = {
    { "rollout", "workflow" }, { "daemon", "daemon workflow" }, { "metrics_history", "metrics" }, { "value" },
  },
  permissions = {
    ["workflow rollouts"] = "hypha:read =workflows", ["workflow rollout"] = "hypha:manage =workflows/name",
    ["workflow move"] = "hypha:manage =workflows/name", ["daemon list"] = "hypha:read =daemons",
    ["daemon show"] = "hypha:read =daemons", ["daemon follow"] = "hypha:read =daemons",
    ["daemon log"] = "hypha:read =log",
    ["daemon invite"] = "hypha:manage =daemons", ["daemon revoke"] = "hypha:manage =daemons",
    ["daemon invitations"] = "hypha:read =daemons", ["daemon withdraw"] = "hypha:manage =daemons",
    ["daemon label"] = "hypha:manage =daemons", ["daemon remove"] = "hypha:manage =daemons",
    ["metrics history"] = "hypha:read =metrics", ["value show"] = "mycel:read septum",
    -- Their conditions reveal the contents of elements, so they need the permission to read as well.
    ["value set"] = "mycel:write septum, mycel:read septum", ["value delete"] = "mycel:write septum, mycel:read septum",
  },
  help_topics = { Workflows = "daemon", ["Keys and values"] = "value" },
  names = { daemons = { command = "daemon list", doc = "Name of the daemon." } },
  findings = "pulse.findings.daemons",
  policies = { assignment = { try = try_policy, pending = pending_assignments }, rollout = { try = try_policy } },
  hooks = { ask_daemon = function(...) return require("mycorrizal.command.workflow_location").run_on_daemon(...) end },
}
