-- Response schemas: nodes, elections, health, configuration, metrics and backups.

local function member_schema(doc, extra_fields)
  local fields <const> = {
    doc, id = "string", name = "string", addr = "string: The address at which other nodes connect to this node.",
    admin = "string?: The address of the node's admin server, to which pulse connects.",
    state = "string: The node's membership state: `alive`, `suspect`, `dead` or `left`.",
    role = "string: The node's role in the Raft group, such as `voter` or `standby`.", draining = "boolean",
    generation = "integer: A counter that increases each time the node starts.",
    self = "boolean: True if this is the node that answered the request.",
    since_ms = "integer?: When the node entered its current membership state, in Unix milliseconds.",
    version = "string?",
    features = "string[]?: The names of the version-dependent cluster features that the node supports.",
    labels = "map<string>?",
  }
  for name, field in pairs(extra_fields) do fields[name] = field end
  return fields
end

return {
  types = {
    Status = {
      "The state of the responding node.",
      id = "string", name = "string", cluster = "string", cluster_id = "string?", version = "string",
      ready = "boolean", failed = "boolean", slow = "boolean",
      lease = "boolean: Whether the node currently holds a lease, which is the cluster's time-limited permission for "
        .. "the node to serve requests.",
      leader = "string?: The node that is the Raft leader.", term = "integer", commit_index = "integer",
      applied_index = "integer",
      generation = "integer",
      incarnation = "integer: A counter that increases each time the cluster is restored from a backup.",
      uptime_ms = "integer", lag_p99_ms = "number: The 99th percentile of the node's event-loop lag, in milliseconds.",
      lag_max_ms = "number",
      peers_connected = "integer", primaries = "integer: The number of shards whose primary is on this node.",
      store = "boolean: Whether an object store is configured on the node.",
    },
    Finding = {
      "A result of a health check.",
      code = "string: A stable identifier of the health check, for use in scripts.",
      level = "string: The severity of the finding, such as `note`, `warning` or `problem`.",
      finding = "string: A description of the problem that the health check found.",
      advice = "string?: Advice on how to fix the problem.", node = "string?", workflow = "string?",
      daemon = "string?", septum = "string?",
      outbox = "string?: The stream or septum to which a daemon cannot forward records.",
    },
    Node = member_schema("A member of the cluster.", {}),
    Member = member_schema("A member of the cluster, with the number of elections that it leads and the number of "
      .. "shards that it holds.", {
      since = "string?: How long the node has been in its current membership state.", lag = "number?",
      leads = "integer?: The number of elections that the node leads.", primaries = "integer?",
      copies = "integer?: The number of shard replicas on the node.",
    }),
    TopRow = {
      "A row of the cluster overview that `pulse top` shows. The fields depend on the parameter `view`.",
      name = "string", id = "string?", node = "string?", state = "string?", role = "string?", uptime_ms = "integer?",
      cpu = "number?", memory = "integer?", lag_ms = "number?", leads = "integer?", primaries = "integer?",
      keys = "integer?", gets = "number?", puts = "number?", published = "number?", delivered = "number?",
      sent = "number?", received = "number?", synced = "number?", behind = "number?", leader = "string?",
      epoch = "integer?", candidates = "integer?", reason = "string?", since = "number?", septum = "string?",
      kind = "string?", level = "string?", hyphae = "integer?", replicas = "integer?", unserved = "integer?",
      joining = "integer|string[]?", primary = "string?", in_sync = "string[]?", offset = "integer?",
      persisted = "integer?", bytes = "integer?",
    },
    Shard = {
      "A hypha (shard) of a septum.",
      septum = "string", shard = "integer?: The shard's number within its septum.",
      hypha = "integer: The same as `shard`.", epoch = "integer",
      primary = "string?",
      in_sync = "string[]: The nodes that have an up-to-date replica of the shard.",
      joining = "string[]: The nodes whose replicas of the shard are still catching up.",
      moving = "any[]?: The transfers in progress that copy the whole shard to another node.",
      keys = "integer?", bytes = "integer?", offset = "integer?: The offset of the last record in the shard's log.",
      persisted = "integer?: The offset up to which the shard's log is backed up in the object store.",
      loading = "boolean?",
      serving = "boolean?", primary_here = "boolean?",
    },
    Election = {
      "An election and its leader.",
      subsystem = "string: The election's name.", leader = "string?", epoch = "integer: The leader's fencing token: a "
        .. "number that increases with each new leader.",
      held_here = "boolean", candidates = "integer",
      standing = "string[]?: The names of the nodes that are candidates in the election.",
      reason = "string?: The reason for the election's last change of leader.", since_ms = "integer", since = "string?",
    },
    Lock = {
      "A lock or barrier that is in use.",
      name = "string", kind = "string: The kind of object: `lock` or `barrier`.",
      permits = "integer?: How many holders the lock can have at the same time.",
      holders = "string[]: The nodes that hold the lock.",
      epochs = "integer[]: The fencing token of each holder of the lock.",
      waiters = "string[]?",
    },
    Peer = {
      "The network route from the responding node to another node.",
      name = "string", id = "string?", role = "string?", hub = "string?", standby = "string?", via = "string?",
      path = "string: The route to the other node: `direct`, `hubs` (relayed by hub nodes) or `none`.",
      wanted = "boolean?", invited = "boolean?",
    },
    Service = {
      "An instance of a service that is registered for service discovery.",
      name = "string", node = "string", id = "string: The ID of the node that registered the service instance.",
      address = "string", host = "string?",
      port = "integer?", version = "string", tags = "string[]",
    },
    Feature = {
      "A cluster feature: a capability of a new version that becomes active once all nodes support it.",
      feature = "string", bit = "integer", doc = "string", active = "boolean",
      held = "boolean: Whether the feature waits for the end of the hold that follows an upgrade.",
      lacking = "string[]: The nodes that do not support the feature.",
    },
    Option = {
      "A configuration option of the responding node.",
      option = "string", value = "string?", default = "string?",
      source = "string: Where the option's current value was set, such as the command line or the configuration file.",
      doc = "string",
    },
    Metric = {
      "The current value of a metric.",
      name = "string", kind = "string: The Prometheus metric type.", help = "string", value = "number?",
    },
    Activity = {
      "The cluster's throughput during one ten-second interval.",
      time_ms = "integer", records = "number?: The number of records that workflows processed per second.",
      failed = "number?",
      delivered = "number?: The number of messages delivered per second.",
      uses = "number?: Key-value operations per second.",
    },
    Backup = {
      "A restore point in the object store.",
      time = "string: The time of the restore point, in RFC 3339 format.", incarnation = "integer", epoch = "string",
      sequence = "integer",
      hyphae = "integer: The number of shards in the backup.", shards = "integer?: The same as `hyphae`.",
      objects = "integer", bytes = "integer",
    },
  },
  responses = {
    ["GET /status"] = "Status",
    ["GET /findings"] = "Finding[]: The problems that the health checks found. "
      .. "The list is empty if the cluster is healthy.",
    ["GET /nodes"] = "page<Node>",
    ["GET /top"] = "TopRow[]",
    ["GET /hyphae"] = "Shard[]",
    ["GET /members"] = "page<Member>",
    ["DELETE /members/:member"] = "Removed",
    ["GET /leaders"] = "page<Election>",
    ["GET /locks"] = "page<Lock>",
    ["GET /topology"] = "Peer[]",
    ["GET /services"] = "Service[]",
    ["GET /features"] = "Feature[]",
    ["GET /config"] = "page<Option>",
    ["GET /metrics"] = "Metric[]",
    ["GET /metrics/history"] = "page<Activity>",
    ["GET /backups"] = "Backup[]",
  },
}
