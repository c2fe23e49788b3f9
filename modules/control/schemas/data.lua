-- Response schemas: septa, keys, streams, messages, schedules and jobs.

local EXPIRES_MS_FIELD <const> = "integer?: The key's remaining TTL, in milliseconds."

return {
  types = {
    Septum = {
      "A septum (key-value bucket).",
      name = "string", id = "integer", version = "integer: The version number of the septum's options.",
      kind = "string: The kind of septum, such as `cache` or `durable`.",
      level = "string: The durability level: where a write must be stored before it is acknowledged.",
      shards = "integer?: The number of shards in the septum.", hyphae = "integer: The same as `shards`.",
      replicas = "integer", min_in_sync = "integer",
      sharding = "string",
      ttl_ms = "integer: The default TTL of the septum's keys in milliseconds, or 0 for no expiry.",
      options = "SeptumOption[]?", reshard = "Reshard?",
      here = "SeptumUsage?",
      keys = "integer?: The number of keys in the septum. Present if the request has the parameter `sizes`.",
      bytes = "integer?",
      copies = "integer?: The lowest number of in-sync copies that a shard has, including its primary. Present if the "
        .. "request has the parameter `sizes`.",
      used = "number?: How full the septum (key-value bucket) is: the used fraction of its size limit or of its entry "
        .. "limit, whichever is higher.",
      primaries = "map<integer>?: A map from each node's name to the number of this septum's shards that have their "
        .. "primary on that node.",
    },
    SeptumOption = {
      "A configuration option of a septum (key-value bucket).",
      option = "string", value = "string", default = "string?", doc = "string",
      fixed = "string: Why the option cannot be changed, or an empty string if it can be changed.",
    },
    SeptumUsage = {
      "The usage statistics of a septum (key-value bucket) on the responding node.",
      entries = "integer", bytes = "integer", hits = "integer", misses = "integer", evictions = "integer",
      expirations = "integer", refused = "integer", compression_in = "integer", compression_out = "integer",
    },
    Reshard = {
      "The progress of resharding, which changes a septum's number of shards.",
      phase = "string", percent = "integer", shards = "integer?", hyphae = "integer", layout = "integer",
      attempts = "integer",
      error = "string",
    },
    Entry = {
      "A key and its value.",
      key = "Text", value = "any?", version = "integer", expires_ms = EXPIRES_MS_FIELD,
      type = "string?: The value's type: `string`, `hash`, `list`, `set`, `sorted` or `stream`.",
    },
    VersionedValue = { "A value and its version.", value = "any", version = "integer", expires_ms = EXPIRES_MS_FIELD },
    ScanCursor = {
      "The last item of an incomplete key scan. It holds the cursor for fetching the remaining keys.",
      cursor = "string: The value to pass as the parameter `cursor` to continue the scan.", note = "string?",
    },
    ScanItem = "Entry|ScanCursor",
    Written = { "The value was stored.", version = "integer: The key's new version." },
    Stream = {
      "A stream: a stored, partitioned log of messages.",
      name = "string", partitions = "integer", messages = "integer?",
      bytes = "integer?: How many bytes of the stream are on the nodes, in memory or on disk.",
      stored = "integer?: How many bytes of the stream are only in the object store.",
      last = "integer?: The offset of the stream's newest message.",
      groups = "integer?: The number of consumer groups that read the stream.",
      since_ms = "integer?: The time of the stream's oldest message, in Unix milliseconds.",
      internal = "boolean?: Whether the cluster uses the stream for its own state.",
    },
    Consumer = {
      "A consumer group's progress in one partition of a stream.",
      id = "string", stream = "string", name = "string", group = "string?", partition = "integer",
      members = "string?: The nodes on which the group's consumers run.", lag = "integer",
      floor = "integer: The offset up to which the consumer group has finished processing all messages.",
      given = "integer?", held = "integer?", waiting = "integer?", failures = "integer?", dead = "integer?",
      reached = "integer?", open = "integer?", retried = "integer?", owner = "integer?",
      last = "integer?: The offset of the partition's newest message.",
      filter = "Text?: The subject patterns that the group reads, separated by spaces. Empty if it reads all messages.",
      is_upper_bound = "boolean?: Whether `lag` includes messages that the group's filter will skip.",
      total_lag = "integer?: The group's lag in all partitions together.",
      internal = "boolean?: Whether the cluster uses the stream for its own state.",
    },
    Message = {
      "A message of a stream.",
      offset = "integer", partition = "integer", time_ms = "integer", subject = "Text", data = "any", key = "Text?",
      id = "Text?", headers = "map<Text>?", size = "integer?: The size of the stored data, in bytes.",
      type = "string?: `string` if the data is a byte string. Otherwise the type of its Lua value, such as `table`.",
    },
    MessagePage = {
      "A page of a stream's messages, in the order in which they were read.",
      messages = "Message[]", start = "string: The cursor at which the page began.",
      next = "string: The cursor at which the page ended.",
      more = "boolean: Whether further messages follow. They may or may not match the filters.",
      examined = "integer: The number of messages that were compared with the filters.",
      stream_id = "integer?: Changes when the stream is deleted and created again, which invalidates its cursors.",
    },
    GroupPosition = {
      "The position of a consumer group in one partition.",
      partition = "integer", offset = "integer: The offset at which the group continues.",
    },
    DeadLetter = {
      "A dead letter: a message that a consumer group failed to process and no longer retries.",
      offset = "integer", partition = "integer", subject = "Text", data = "any",
      stream = "string?: The stream that the message came from.",
      group = "string?", attempts = "string?", reason = "Text?",
    },
    DelayedMessage = {
      "A message that will be published later.",
      id = "Text", subject = "Text", data = "any?", size = "integer", due_ms = "integer", made_ms = "integer",
    },
    Schedule = {
      "A cron schedule.",
      id = "Text: The schedule's name.", line = "string: The cron expression.", subject = "Text?", queue = "Text?",
      data = "any?",
      size = "integer", paused = "boolean",
      missed = "string: What the schedule does about runs that it missed during an outage: `once` runs one, `skip` "
        .. "runs none, and `all` runs all of them.",
      fired = "integer",
      skipped = "integer", due_ms = "integer", last_ms = "integer?", made_ms = "integer",
    },
    Queue = { "A job queue.", queue = "Text", waiting = "integer", running = "integer", dead = "integer" },
    Job = {
      "A job in a job queue.",
      id = "Text", queue = "Text", state = "string: The job's state, such as `waiting`, `running` or `dead`.",
      data = "any?",
      size = "integer", priority = "integer", attempts = "integer", retries = "integer", progress = "number",
      node = "string: The node that last ran the job.", note = "Text: The job's last error message or progress note.",
      due_ms = "integer", made_ms = "integer",
    },
  },
  responses = {
    ["GET /septa"] = "page<Septum>",
    ["POST /septa"] = "Named",
    ["GET /septa/:name"] = "Septum",
    ["PATCH /septa/:name"] = { "The septum's options were changed.", name = "string", version = "integer" },
    ["DELETE /septa/:name"] = "Deleted",
    ["GET /septa/:septum/keys"] = "ScanItem[]: The key-value entries, followed by a cursor if more remain.",
    ["GET /septa/:septum/keys/*key"] = "VersionedValue|Entry[]|any: The stored value. With the parameter `version`, "
      .. "the response is a VersionedValue. With the parameter `keys`, the response is a list of entries.",
    ["PUT /septa/:septum/keys/*key"] = "Written",
    ["DELETE /septa/:septum/keys/*key"] = {
      "The keys were deleted.",
      deleted = "boolean|integer: True if a single key was deleted. If the request has the parameter `keys`, the value "
        .. "is the number of deleted keys.",
    },
    ["POST /septa/:septum/commit"] = {
      "All changes in the commit were applied.",
      version = "integer",
      results = "any[]?: The result of each change in the commit. Present only if the user may read the septum.",
    },
    ["GET /values/:septum"] = {
      "A page of a septum's key-value entries.", items = "Entry[]",
      next = "string?: The cursor to pass as `after` for the next page.",
    },
    ["GET /values/:septum/*key"] = "any: The key's value. A string is returned as raw bytes, any other value as JSON.",
    ["PUT /values/:septum/*key"] = "Written",
    ["DELETE /values/:septum/*key"] = { "The key was deleted.", deleted = "boolean" },

    ["GET /streams"] = "page<Stream>",
    ["POST /streams"] = "Named",
    ["DELETE /streams/:name"] = "Deleted",
    ["GET /streams/:stream/consumers"] = "Consumer[]",
    ["GET /consumers"] = "Consumer[]|page<Consumer>: All consumers, or one page of them if the request has a paging "
      .. "or filter parameter.",
    ["POST /streams/:stream/seek"] = "GroupPosition[]",
    ["GET /streams/:stream/browse"] = "MessagePage",
    ["GET /streams/:stream/messages"] = "Message[]",
    ["POST /streams/:stream/messages"] = {
      "The message was stored in the stream.", offset = "integer", partition = "integer",
    },
    ["GET /streams/:stream/dead-letters"] = "DeadLetter[]",
    ["POST /streams/:stream/dead-letters/retry"] = "Retried",

    ["POST /messages"] = {
      "The message was published or scheduled.",
      published = "integer?: The number of published messages.",
      id = "Text?: The message's ID, if the message was scheduled for later.",
    },
    ["POST /subjects/*subject"] = "any: An object that has the field `published`, and also `offset` if the message was "
      .. "stored in a stream. With the parameter `wait`, the response is the subscriber's reply.",
    ["GET /delayed"] = "DelayedMessage[]",
    ["DELETE /delayed/:id"] = "Done",
    ["GET /schedules"] = "page<Schedule>",
    ["POST /schedules"] = "Done",
    ["POST /schedules/:name/pause"] = "Done",
    ["POST /schedules/:name/resume"] = "Done",
    ["POST /schedules/:name/fire"] = "Done",
    ["DELETE /schedules/:name"] = "Done",
    ["GET /jobs"] = "Queue[]",
    ["GET /jobs/:queue"] = "page<Job>",
    ["POST /jobs/:queue"] = { "The job was queued.", id = "Text" },
    ["POST /jobs/:queue/retry"] = "Retried|Done: The number of permanently failed jobs that were queued again. If the "
      .. "request named a single job, the response only confirms success.",
    ["POST /jobs/:queue/cancel"] = "Done",
    ["DELETE /jobs/:queue/:id"] = "Done",
  },
}
