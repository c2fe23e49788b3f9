-- Response schemas: septa, keys, streams, messages, schedules and jobs.

local EXPIRES <const> = "integer?: The remaining TTL in milliseconds."

return {
  types = {
    Septum = {
      "A septum (key-value bucket).",
      name = "string", id = "integer", version = "integer: The version of its options.",
      kind = "string: Such as cache or durable.", level = "string: Where a write is stored before it is acknowledged.",
      hyphae = "integer: The number of shards.", replicas = "integer", min_in_sync = "integer", sharding = "string",
      ttl_ms = "integer: The default TTL, or 0 for no expiry.", options = "SeptumOption[]?", reshard = "Reshard?",
      here = "SeptumUsage?", keys = "integer?: The number of keys, with `sizes`.", bytes = "integer?",
      used = "number?: How much of its size limit is used.",
      primaries = "map<integer>?: The number of primary shards on each node.",
    },
    SeptumOption = {
      "An option of a septum.",
      option = "string", value = "string", default = "string?", doc = "string",
      fixed = "string: Why the option cannot be changed, or an empty string.",
    },
    SeptumUsage = {
      "A septum's counters on the responding node.",
      entries = "integer", bytes = "integer", hits = "integer", misses = "integer", evictions = "integer",
      expirations = "integer", refused = "integer", compression_in = "integer", compression_out = "integer",
    },
    Reshard = {
      "The progress of a change to the number of shards.",
      phase = "string", percent = "integer", hyphae = "integer", layout = "integer", attempts = "integer",
      error = "string",
    },
    Entry = {
      "A key and its value.",
      key = "Text", value = "any?", version = "integer", expires_ms = EXPIRES,
      type = "string?: The type of a collection, such as hash or list.",
    },
    VersionedValue = { "A value and its version.", value = "any", version = "integer", expires_ms = EXPIRES },
    ScanCursor = {
      "The last item of an incomplete scan.", cursor = "string: Pass it as `cursor` to continue.", note = "string?",
    },
    ScanItem = "Entry|ScanCursor",
    Written = { "The value was stored.", version = "integer: The key's new version." },
    Stream = {
      "A stream.",
      name = "string", partitions = "integer", messages = "integer?", bytes = "integer?: The bytes in memory.",
      stored = "integer?: The bytes that are only in the object store.", last = "integer?: The last offset.",
      groups = "integer?: The number of consumer groups.", since_ms = "integer?: The time of the oldest message.",
    },
    Consumer = {
      "A consumer group's progress in one partition.",
      id = "string", stream = "string", name = "string", group = "string?", partition = "integer",
      members = "string?: The nodes that consume.", lag = "integer", floor = "integer: All up to this offset is done.",
      given = "integer?", held = "integer?", waiting = "integer?", failures = "integer?", dead = "integer?",
    },
    Message = {
      "A message of a stream.",
      offset = "integer", partition = "integer", time_ms = "integer", subject = "Text", data = "any", key = "Text?",
      id = "Text?", headers = "map<Text>?",
    },
    DeadLetter = {
      "A message that a consumer group gave up on.",
      offset = "integer", partition = "integer", subject = "Text", data = "any", stream = "string?: Its origin.",
      group = "string?", attempts = "string?", reason = "Text?",
    },
    DelayedMessage = {
      "A message that will be published later.",
      id = "Text", subject = "Text", data = "any?", size = "integer", due_ms = "integer", made_ms = "integer",
    },
    Schedule = {
      "A cron schedule.",
      id = "Text: Its name.", line = "string: The cron expression.", subject = "Text?", queue = "Text?", data = "any?",
      size = "integer", paused = "boolean", missed = "string: What happens to missed runs.", fired = "integer",
      skipped = "integer", due_ms = "integer", last_ms = "integer?", made_ms = "integer",
    },
    Queue = { "A job queue.", queue = "Text", waiting = "integer", running = "integer", dead = "integer" },
    Job = {
      "A job.",
      id = "Text", queue = "Text", state = "string: Such as waiting, running or dead.", data = "any?",
      size = "integer", priority = "integer", attempts = "integer", retries = "integer", progress = "number",
      node = "string: The node that ran it last.", note = "Text: The last error or progress note.",
      due_ms = "integer", made_ms = "integer",
    },
  },
  responses = {
    ["GET /septa"] = "page<Septum>",
    ["POST /septa"] = "Named",
    ["GET /septa/:name"] = "Septum",
    ["PATCH /septa/:name"] = { "The options were changed.", name = "string", version = "integer" },
    ["DELETE /septa/:name"] = "Deleted",
    ["GET /septa/:septum/keys"] = "ScanItem[]: The entries, followed by a cursor if there are more.",
    ["GET /septa/:septum/keys/*key"] = "VersionedValue|Entry[]|any: The stored value. With `version`, the response is "
      .. "a VersionedValue, and with `keys` it is a list of entries.",
    ["PUT /septa/:septum/keys/*key"] = "Written",
    ["DELETE /septa/:septum/keys/*key"] = {
      "The keys were deleted.", deleted = "boolean|integer: True, or with `keys` the number of deleted keys.",
    },
    ["POST /septa/:septum/commit"] = {
      "All changes were applied.",
      version = "integer", results = "any[]?: The result of each change, if the user may read the septum.",
    },
    ["GET /values/:septum"] = {
      "A page of entries.", items = "Entry[]", next = "string?: The cursor to pass as `after` for the next page.",
    },
    ["GET /values/:septum/*key"] = "any: The value: as bytes if it is a string, and as JSON otherwise.",
    ["PUT /values/:septum/*key"] = "Written",
    ["DELETE /values/:septum/*key"] = { "The key was deleted.", deleted = "boolean" },

    ["GET /streams"] = "page<Stream>",
    ["POST /streams"] = "Named",
    ["DELETE /streams/:name"] = "Deleted",
    ["GET /streams/:stream/consumers"] = "Consumer[]",
    ["GET /consumers"] = "Consumer[]|page<Consumer>: All rows, or a page if the request has a list parameter.",
    ["GET /streams/:stream/messages"] = "Message[]",
    ["POST /streams/:stream/messages"] = { "The message was stored.", offset = "integer", partition = "integer" },
    ["GET /streams/:stream/dead-letters"] = "DeadLetter[]",
    ["POST /streams/:stream/dead-letters/retry"] = "Retried",

    ["POST /messages"] = {
      "The message was published or scheduled.",
      published = "integer?: The number of published messages.", id = "Text?: The ID of a delayed message.",
    },
    ["POST /subjects/*subject"] = "any: An object with the field `published`, and with `offset` if a stream stored the "
      .. "message. With `wait`, the response is the subscriber's reply.",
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
    ["POST /jobs/:queue/retry"] = "Retried|Done: The number of dead jobs that were queued, or Done for a single job.",
    ["DELETE /jobs/:queue/:id"] = "Done",
  },
}
