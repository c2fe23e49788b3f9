-- Response schemas: nodes, elections, health, configuration, metrics and backups.

local function member(doc, more)
  local fields <const> = {
    doc, id = "string", name = "string", addr = "string: The address for traffic between nodes.",
    admin = "string?: The address of the admin server.", state = "string: alive, suspect, dead or left.",
    role = "string: The role in the Raft group, such as voter or standby.", draining = "boolean",
    generation = "integer: Increases each time the node starts.", self = "boolean: True for the responding node.",
    since_ms = "integer?: When the node entered its state, in Unix milliseconds.", version = "string?",
    features = "string[]?: The features that the node's version supports.", labels = "map<string>?",
  }
  for name, field in pairs(more) do fields[name] = field end
  return fields
end

return {
  types = {
    Status = {
      "The state of the responding node.",
      id = "string", name = "string", cluster = "string", cluster_id = "string?", version = "string",
      ready = "boolean", failed = "boolean", slow = "boolean", lease = "boolean: Whether the node holds its lease.",
      leader = "string?: The Raft leader.", term = "integer", commit_index = "integer", applied_index = "integer",
      generation = "integer", incarnation = "integer: Increases each time the cluster is restored from a backup.",
      uptime_ms = "integer", lag_p99_ms = "number: Event-loop lag.", lag_max_ms = "number",
      peers_connected = "integer", primaries = "integer: The number of shards whose primary is on this node.",
      store = "boolean: Whether the node has an object store.",
    },
    Finding = {
      "A result of a health check.",
      code = "string: A stable identifier of the check.", level = "string: The severity, such as warning or problem.",
      finding = "string: What is wrong.", advice = "string?: What to do.", node = "string?", workflow = "string?",
      daemon = "string?", septum = "string?",
    },
    Node = member("A member of the cluster.", {}),
    Member = member("A member of the cluster, with its load.", {
      since = "string?: How long the node has been in its state.", lag = "number?",
      leads = "integer?: The number of elections that the node leads.", primaries = "integer?",
      copies = "integer?: The number of shard replicas on the node.",
    }),
    TopRow = {
      "A row of the overview. The fields depend on the parameter `view`.",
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
      septum = "string", hypha = "integer: The shard's index.", epoch = "integer", primary = "string?",
      in_sync = "string[]: The nodes that have an up-to-date replica.",
      joining = "string[]: The nodes that are catching up.", moving = "any[]?: The full copies in progress.",
      keys = "integer?", bytes = "integer?", offset = "integer?: The position of the last log record.",
      persisted = "integer?: The position up to which the object store has the log.", loading = "boolean?",
      serving = "boolean?", primary_here = "boolean?",
    },
    Election = {
      "An election and its leader.",
      subsystem = "string: The election's name.", leader = "string?", epoch = "integer: The leader's fencing token.",
      held_here = "boolean", candidates = "integer", standing = "string[]?: The names of the candidates.",
      reason = "string?: Why the leader last changed.", since_ms = "integer", since = "string?",
    },
    Lock = {
      "A lock or barrier that is in use.",
      name = "string", kind = "string: lock or barrier.", permits = "integer?: The maximum number of holders.",
      holders = "string[]: The nodes that hold it.", epochs = "integer[]: The fencing token of each holder.",
      waiters = "string[]?",
    },
    Peer = {
      "How the responding node reaches another node.",
      name = "string", id = "string?", role = "string?", hub = "string?", standby = "string?", via = "string?",
      path = "string: direct, hubs or none.", wanted = "boolean?", invited = "boolean?",
    },
    Service = {
      "An instance of a service.",
      name = "string", node = "string", id = "string: The node's ID.", address = "string", host = "string?",
      port = "integer?", version = "string", tags = "string[]",
    },
    Feature = {
      "A feature that becomes active when all nodes support it.",
      feature = "string", bit = "integer", doc = "string", active = "boolean",
      lacking = "string[]: The nodes that do not support it.",
    },
    Option = {
      "A configuration option of the responding node.",
      option = "string", value = "string?", default = "string?", source = "string: Where the value was set.",
      doc = "string",
    },
    Metric = {
      "The current value of a metric.",
      name = "string", kind = "string: The Prometheus metric type.", help = "string", value = "number?",
    },
    Activity = {
      "The cluster's activity during ten seconds.",
      time_ms = "integer", records = "number?: Workflow records per second.", failed = "number?",
      delivered = "number?: Messages per second.", uses = "number?: Key-value operations per second.",
    },
    Backup = {
      "A restore point in the object store.",
      time = "string: In RFC 3339 format.", incarnation = "integer", epoch = "string", sequence = "integer",
      hyphae = "integer: The number of shards.", objects = "integer", bytes = "integer",
    },
  },
  responses = {
    ["GET /status"] = "Status",
    ["GET /findings"] = "Finding[]: The findings. The list is empty if the cluster is healthy.",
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
