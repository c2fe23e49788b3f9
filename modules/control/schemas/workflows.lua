-- Response schemas: workflows, their definitions, and failed records.

local STATE <const> = "string: Such as running, waiting, stalled, paused, done, failed or wrong (invalid)."
local WARNINGS <const> = "string[]?: Problems that do not prevent publishing, such as inline secrets."

return {
  types = {
    Workflow = {
      "The status of a workflow. Counters are absent while no node or daemon reports on it.",
      name = "string", state = STATE, message = "Text?: The reason for the state.", doc = "string?", file = "string?",
      version = "integer?", node = "string?: Where it runs.", epoch = "integer?", since_ms = "number?",
      records = "integer?: The records read.", written = "integer?", failed = "integer?", bytes = "integer?",
      rate = "number?: Records per second.", lag = "number?: The records that the source has yet to deliver.",
      of_version = "VersionCounters?", given = "Assignment?", refused = "any?", steps = "Step[]?",
      connections = "StepLink[]?", log = "WorkflowLogLine[]?",
      nodes = "string[]?: With `all`, the nodes that run it.", daemons = "string[]?: With `all`, the daemons that do.",
      stall = "Stall?", is_retrying = "boolean?", is_busy = "boolean?",
      waiting_for = "string?: What a waiting workflow waits for: schedule, daemon or node.",
      urgency = "number?: With `all`, a rank for sorting by the need for attention.",
    },
    Stall = { "Where and since when a workflow has made no progress.", step = "string?", since_ms = "number" },
    VersionCounters = {
      "The counters since the current version started.", records = "integer", written = "integer?", failed = "integer",
    },
    Histogram = {
      "A latency histogram.", bounds_us = "integer[]: The upper bounds of the buckets.", counts = "integer[]",
      sum_us = "number",
    },
    Assignment = {
      "The assignment of a workflow to a single daemon.",
      epoch = "integer: Increases each time the workflow moves.", home = "string: Identifies its stored positions.",
    },
    Step = {
      "The counters of a workflow's step.",
      name = "string", kind = "string", role = "string: source, transform or destination.", received = "integer",
      sent = "integer", failed = "integer", rate = "number?", took_ms = "number", waiting = "integer?",
      write_latency = "Histogram?",
    },
    StepLink = {
      "The flow of records between two steps.",
      from = "string", to = "string", records = "integer", failed = "integer", waiting = "integer?", rate = "number?",
      rates = "number[]?: The recent rates.",
    },
    WorkflowLogLine = { "A line of a workflow's log.", time_ms = "number", level = "string", text = "Text" },
    Checkpoint = {
      "How far a destination had received the records at a point in time.",
      time = "string: In RFC 3339 format.", time_ms = "number", destination = "string",
      places = "map<any>[]: The position in each part of the source. The fields depend on the source.",
    },
    Connector = {
      "A source, transform or destination.",
      id = "string", kind = "string: source, step or destination.", use = "string: Its name in a definition.",
      title = "string", doc = "string", connection = "string?: The type of connection that it uses.",
      near = "string?", options = "ConnectorOption[]",
    },
    ConnectorOption = {
      "An option of a connector.",
      name = "string", type = "string", doc = "string", default = "any?", choices = "string[]?", min = "number?",
      max = "number?", required = "boolean?", essential = "boolean?", secret = "boolean?",
      address = "boolean?: Whether the option belongs in a connection.",
    },
    Connection = {
      "A named connection, and the machines that define it.",
      name = "string", uses = "string[]: Its types.", nodes = "string[]", daemons = "string[]",
    },
    Publication = {
      "A published version of a workflow.",
      name = "string", version = "integer", file = "Text", time_ms = "number", author = "string?", note = "Text?",
      source = "Text?: The definition. Only GET /definitions/{name} returns it.", warnings = WARNINGS,
      would_be_refused = "string?: Why its author could not publish it with their current permissions.",
    },
    DefinitionProblem = { "An error in a definition.", message = "Text", where = "Text?", line = "integer?" },
    DefinitionStep = {
      "A step of a definition.",
      index = "integer", name = "string", kind = "string", use = "string", line = "integer?", options = "map<any>?",
      after = "string[]: The steps from which it receives records.",
    },
    DryRun = {
      "The result of a dry run.", records = "DryRunRecord[]", messages = "Text[]: What the steps logged.",
      ok = "boolean?: False if the run found an error.", errors = "Text[]?",
    },
    DryRunRecord = {
      "One record's path through the steps.", record = "integer", source = "string?", steps = "DryRunStep[]",
    },
    DryRunStep = {
      "What a step did with a record.",
      step = "string", json = "Text?: The resulting record, as JSON.", failed = "Text?: The error.",
    },
    Rollout = {
      "The rollout of a new version to daemons.",
      name = "string", version = "integer", before = "integer: The previous version.", state = "string",
      by = "string?: The canary daemon.", since_ms = "integer", reason = "Text?: Why it was rolled back.",
      waiting = "Text?: What the rollout waits for.",
    },
    FailedRecord = {
      "A record that a workflow could not deliver.",
      key = "Text?", workflow = "string", source = "string?", part = "Text?", step = "string", reason = "Text",
      record = "Text: The record, as JSON.", size = "integer?", time_ms = "number",
    },
    FailureReason = {
      "A group of failed records that have the same reason.",
      workflow = "string", step = "string", reason = "Text", count = "integer", last_ms = "number?",
      general = "Text?: The reason without the values of individual records.", daemon = "string?",
    },
    Discarded = { "The failed records were discarded.", discarded = "integer: The number of records." },
  },
  responses = {
    ["GET /workflows"] = "page<Workflow>",
    ["GET /workflows/:name"] = "Workflow",
    ["GET /workflows/:name/log"] = "WorkflowLogLine[]",
    ["GET /workflows/:name/positions"] = "Checkpoint[]",
    ["POST /workflows/:name/start"] = "Done",
    ["POST /workflows/:name/restart"] = "Done",
    ["POST /workflows/:name/stop"] = "Done",
    ["POST /workflows/:name/pause"] = "Done",
    ["GET /connectors"] = "page<Connector>",
    ["GET /connections"] = "page<Connection>",
    ["GET /definitions"] = "page<Publication>",
    ["POST /definitions"] = {
      "The definition was published, or a dry run succeeded.",
      name = "string", version = "integer?", warnings = WARNINGS,
      what = "string: new, changed or unchanged. A dry run reports \"would be new\" or \"would change\".",
    },
    ["POST /definitions/check"] = {
      "The result of the check. The definition is valid if there are no problems.",
      name = "string?", doc = "string?", on = "map<any>?: The labels of the daemons that run it.",
      problems = "DefinitionProblem[]", steps = "DefinitionStep[]?", warnings = WARNINGS,
    },
    ["POST /definitions/try"] = "DryRun",
    ["GET /definitions/:name"] = "Publication",
    ["GET /definitions/:name/diff"] = {
      "The differences between two versions.",
      name = "string", from = "integer", to = "integer", differs = "boolean", diff = "Text: A unified diff.",
    },
    ["DELETE /definitions/:name"] = "Removed",
    ["GET /definitions/:name/versions"] = "page<Publication>",
    ["POST /definitions/:name/rollback"] = "Publication",
    ["POST /definitions/:name/move"] = {
      "The move has started or finished.",
      name = "Text", daemon = "string", has_moved = "boolean: False while the former daemon is still handing over.",
    },
    ["POST /definitions/:name/rollout"] = "Rollout",
    ["GET /rollouts"] = "page<Rollout>",
    ["GET /failed"] = "page<FailedRecord>",
    ["GET /failed/reasons"] = "FailureReason[]",
    ["POST /failed/try"] = "DryRun",
    ["POST /failed/retry"] = "Retried",
    ["POST /failed/discard"] = "Discarded",
    ["GET /failed/records/*key"] = "FailedRecord",
    ["PUT /failed/records/*key"] = "Done",
    ["DELETE /failed/records/*key"] = "Discarded",
  },
}
