-- Response schemas: policies.

return {
  types = {
    PolicySummary = {
      "A summary of a policy that is stored in the cluster or is built in.",
      kind = "string", name = "string", version = "integer?", author = "Text?", time_ms = "integer?",
      in_force = "boolean?: Whether the policy is active.", doc = "string?",
      default = "boolean?: Whether this built-in policy is the default of its kind.",
    },
    Policy = {
      "A policy and its Lua source code.",
      kind = "string", name = "string", source = "Text: The policy's Lua source code.", version = "integer?",
      author = "Text?",
      time_ms = "integer?", reason = "Text?", built_in = "boolean?", current = "boolean?",
      restores = "integer?: If this policy version is a rollback, the number of the earlier version that it restores. "
        .. "Otherwise 0.",
      failed = "integer?: If this policy version is an automatic rollback, the number of the version that failed. "
        .. "Otherwise 0.",
      template = "Text?",
      options = "PolicyOption[]?",
    },
    PolicyOption = {
      "An option of a policy.", name = "string", type = "string?", doc = "string?", default = "any?", value = "any?",
    },
    PolicyChange = {
      "An entry of a policy's history.",
      version = "integer", name = "string?", time = "string: When the policy was changed, in RFC 3339 format.",
      time_ms = "integer",
      author = "Text", event = "string", reason = "Text", in_force = "boolean", restores = "integer",
      failed = "integer",
    },
    ActivePolicy = { "The policy is now active.", kind = "string", name = "string", version = "integer" },
    PlacementPreview = {
      "A preview of a placement policy: the number of shards and bytes that it would move for one septum (key-value "
        .. "bucket).",
      septum = "string", hyphae = "integer", moved = "integer", bytes = "integer", primaries = "integer",
    },
    ElectionPreview = {
      "The leader that an election policy would choose.",
      election = "string", leader = "string?", ["would be"] = "string?",
    },
    TopologyPreview = {
      "The connections between nodes that a topology policy would open and close.",
      node = "string", role = "string", hub = "string", standby = "string", connections = "integer",
      opens = "integer", closes = "integer",
    },
    WorkflowPreview = {
      "What an assignment or rollout policy would decide for one workflow.",
      workflow = "string", ["would be"] = "string", daemon = "string?", version = "integer?", state = "string?",
      why = "string?",
    },
    ShardingPreview = {
      "How a sharding policy would distribute a septum's keys among the shards.",
      septum = "string", strategy = "string", hyphae = "integer", keys = "integer", counts = "integer[]",
      smallest = "integer", largest = "integer", empty = "integer", complete = "boolean",
    },
    PersistencePreview = {
      "The backup schedule that a persistence policy would set.",
      septum = "string", every_ms = "integer?", retain_ms = "integer?", snapshot_segments = "integer?",
      thin = "ThinningRule[]?",
    },
    ThinningRule = {
      "A backup retention rule: once backups are older than `after_ms` milliseconds, only one is retained for every "
        .. "`every_ms` milliseconds.", after_ms = "integer",
      every_ms = "integer",
    },
    PolicyPreview = "PlacementPreview|ElectionPreview|TopologyPreview|WorkflowPreview|ShardingPreview"
      .. "|PersistencePreview: A row of a policy's dry run. The row's type depends on the kind of policy.",
  },
  responses = {
    ["GET /policies"] = "PolicySummary[]",
    ["POST /policies/check"] = { "The policy is valid.", kind = "string", name = "Text", doc = "Text?" },
    ["POST /policies/try"] = "PolicyPreview[]",
    ["POST /policies/apply"] = "ActivePolicy",
    ["GET /policies/:kind"] = "Policy",
    ["GET /policies/:kind/history"] = "page<PolicyChange>",
    ["POST /policies/:kind/rollback"] = "ActivePolicy",
  },
}
