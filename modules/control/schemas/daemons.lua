-- Response schemas: daemons and invitations, and the routes that daemons call.

local LASTS <const> = "integer?: How long the ticket is valid, in milliseconds."
local PACKS <const> = "boolean: Whether the control node accepts MessagePack requests."

return {
  types = {
    Daemon = {
      "A daemon, as of its last report.",
      name = "string", state = "string: connected, away (offline) or revoked.", labels = "map<Text>",
      ephemeral = "boolean: Whether it is removed automatically while it is offline.", version = "string?",
      is_older = "boolean: Whether its version is older than the control node's.",
      node = "string?: The control node that it last connected to.", joined_ms = "integer", seen_ms = "integer",
      ticket_ends_ms = "integer?: When its credential expires.", workflows = "Workflow[]", forwards = "Outbox[]",
      connections = "map<string>?: The type of each connection.", failed = "integer: The number of failed records.",
      lag = "number", rate = "number?: Records per second.", memory = "integer?", disk_free = "integer?",
    },
    Outbox = {
      "The records that a daemon has yet to forward to one stream or septum.",
      into = "string: Such as streams/orders.", records = "integer", bytes = "integer", oldest_ms = "integer?",
      rate = "number", room = "integer: The remaining capacity in bytes.", message = "Text?: The last error.",
    },
    Invitation = {
      "An invitation that can still be used.",
      id = "string", labels = "map<Text>", uses = "integer: The number of remaining uses.", ephemeral = "boolean",
      created_ms = "integer?", expires_ms = "integer?: When it expires, in Unix milliseconds.",
    },
    LogLine = {
      "A line of a daemon's log.",
      sequence = "integer", time_ms = "integer", level = "string", kind = "string", text = "Text", fields = "Text",
    },
    Received = { "The control plane's acknowledgement.", received = "boolean" },
    ForwardPosition = {
      "How far the cluster has received a daemon's records.",
      producer = "string: The identity under which the cluster counts the records.",
      mark = "integer: The number of the last record received.",
      former_mark = "integer?: The same number for the daemon's former identity.",
      safe = "integer: The number of the last record in the object store.",
      credit = "integer: The maximum size of the next batch, in bytes.", proof = "any?", incarnation = "integer?",
    },
  },
  responses = {
    ["GET /daemons"] = "page<Daemon>",
    ["GET /daemons/:name"] = "Daemon",
    ["PATCH /daemons/:name"] = { "The daemon's new labels.", name = "string", labels = "map<Text>" },
    ["DELETE /daemons/:name"] = { "The daemon was revoked.", revoked = "string: Its name." },
    ["POST /daemons/:name/remove"] = "Removed",
    ["GET /daemons/:name/log"] = "LogLine[]",
    ["POST /daemons/invitations"] = {
      "The invitation was created.", id = "string", token = "string: The secret token. It cannot be retrieved again.",
    },
    ["GET /invitations"] = "page<Invitation>",
    ["DELETE /invitations/:id"] = { "The invitation was withdrawn.", withdrawn = "string: Its ID." },

    ["POST /daemons"] = {
      "The daemon is enrolled.",
      ticket = "string: The daemon's credential.", lasts_ms = LASTS, ephemeral = "boolean?", packs = PACKS,
    },
    ["POST /daemons/:name/link"] = {
      "What has changed for the daemon.",
      ticket = "string?: A new credential.", lasts_ms = LASTS, packs = "boolean?",
      has_ended = "boolean?: The presented ticket has expired, so the daemon must repeat the request with the new one.",
      known = "string?: A digest of the assigned workflows.", definitions = "map<any>?: The assigned workflows.",
      seals = "map<string>?: A signature of each definition.", nodes = "string[]?: The URLs of the control nodes.",
      asks = "any[]?: Commands for the daemon to run.", failed = "any?: Failed records that the daemon takes over.",
      lacks = "string[]?: The definitions that the control plane has lost.", received = "boolean?",
    },
    ["POST /daemons/:name/asks/:id"] = {
      "The response was passed on.", listens = "boolean: Whether the client still waits for more.",
    },
    ["POST /daemons/:name/receipts"] = "Received",
    ["POST /daemons/:name/failed"] = "Received",
    ["POST /daemons/:name/streams/*part"] = "ForwardPosition",
    ["POST /daemons/:name/septa/*part"] = "ForwardPosition",
  },
}
