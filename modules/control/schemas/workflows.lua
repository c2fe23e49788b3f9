-- Response schemas: workflows, their definitions, and failed records.

local STATE_FIELD <const> = "string: The workflow's state, such as `running`, `waiting`, `stalled`, `paused`, `done`, "
  .. "`failed` or `wrong` (invalid definition)."
local WARNINGS_FIELD <const> = "string[]?: Problems that do not prevent publishing the workflow, such as a secret "
  .. "written in its definition."

return {
  types = {
    Workflow = {
      "The status of a workflow. The counters are omitted if no node or daemon currently reports the workflow's "
        .. "status.",
      name = "string", state = STATE_FIELD, message = "Text?: Why the workflow is in its current state.",
      doc = "string?", file = "string?", version = "integer?",
      node = "string?: The machine on which the workflow runs.", epoch = "integer?", since_ms = "number?",
      records = "integer?: The number of records that the workflow has read.", written = "integer?",
      failed = "integer?", bytes = "integer?",
      rate = "number?: The number of records that the workflow processes per second.",
      lag = "number?: The input that the workflow has not delivered yet, in records or bytes, depending on the source.",
      of_version = "VersionCounters?", given = "Assignment?", refused = "any?", steps = "Step[]?",
      connections = "StepLink[]?", log = "WorkflowLogLine[]?",
      nodes = "string[]?: The nodes that run the workflow. Present if the request has the parameter `all`.",
      daemons = "string[]?: The daemons that run the workflow. Present if the request has the parameter `all`.",
      stall = "Stall?", copy = "TableCopy?", is_retrying = "boolean?", is_busy = "boolean?",
      paused_tables = "PausedTable[]?",
      unapplied = "integer?: The number of changes (CDC) that have failed or are held back.",
      is_opening = "boolean?: True while the workflow opens its sources and destinations.",
      missing_input = "string?: Present while a source waits for input that is `absent` or `unreadable`.",
      failed_total = "integer?: The number of records that have failed in all runs since the process started.",
      waiting_for = "string?: What the workflow is waiting for: `schedule` (its next run time), or a `daemon` or "
        .. "`node` to run on.",
      urgency = "number?: How urgently the workflow needs attention, from 1 (done) to 9 (failed). "
        .. "Present if the request has the parameter `all`.",
    },
    Stall = {
      "The step at which a workflow is stalled, and the time at which it stalled.", step = "string?",
      since_ms = "number", outbox = "string?: The stream or septum to which a daemon cannot forward the records.",
    },
    PausedTable = {
      "A table that the workflow does not deliver until it is copied again.", table = "string",
      step = "string: The step that failed.", cause = "Text", since_ms = "number",
    },
    TableCopy = {
      "The progress of the table that a change source is copying.", table = "string",
      rows = "integer: The number of rows that have been copied.",
      estimate = "integer?: The database's estimate of the number of rows in the table.", percent = "integer?",
      tables_waiting = "integer: The number of tables that will be copied after this one.",
    },
    VersionCounters = {
      "A workflow's record counts since its current version started running.", records = "integer",
      written = "integer?", failed = "integer",
    },
    Histogram = {
      "A latency histogram.", bounds_us = "integer[]: The upper bound of each histogram bucket, in microseconds.",
      counts = "integer[]",
      sum_us = "number",
    },
    Assignment = {
      "The assignment of a workflow to a single daemon.",
      epoch = "integer: A counter that increases each time the workflow moves to another daemon.",
      home = "string: The ID under which destinations store the workflow's read positions. It stays the same when the "
        .. "workflow moves to another daemon.",
    },
    Step = {
      "The counters of a workflow's step.",
      name = "string", kind = "string",
      role = "string: The step's role in the workflow: `source`, `transform` or `destination`.", received = "integer",
      sent = "integer", failed = "integer", rate = "number?", took_ms = "number", waiting = "integer?",
      write_latency = "Histogram?",
    },
    StepLink = {
      "The flow of records between two steps of a workflow.",
      from = "string", to = "string", records = "integer", failed = "integer", waiting = "integer?", rate = "number?",
      rates = "number[]?: Recent measurements of the records per second between the two steps.",
    },
    WorkflowLogLine = { "A line of a workflow's log.", time_ms = "number", level = "string", text = "Text" },
    Checkpoint = {
      "A checkpoint of a workflow. It records how far the source's input had been delivered to a destination at a "
        .. "given time.",
      time = "string: The time of the checkpoint, in RFC 3339 format.", time_ms = "number", destination = "string",
      places = "map<any>[]: The read position in each part of the source, such as a file or partition. "
        .. "The fields depend on the source.",
    },
    Connector = {
      "A source, transform or destination that workflows can use.",
      id = "string", kind = "string: The kind of connector: `source`, `step` (a transform) or `destination`.",
      use = "string: The name by which a workflow definition refers to the connector.",
      title = "string", doc = "string", connection = "string?: The type of named connection that the connector can "
        .. "use.",
      near = "string?", options = "ConnectorOption[]",
    },
    ConnectorOption = {
      "An option of a connector.",
      name = "string", type = "string", doc = "string", default = "any?", choices = "string[]?", min = "number?",
      max = "number?", required = "boolean?", essential = "boolean?", secret = "boolean?",
      address = "boolean?: Whether the option belongs in a named connection, which a node or daemon defines, instead "
        .. "of in the workflow definition.",
    },
    Connection = {
      "A named connection to an external system, and the machines that define it.",
      name = "string", uses = "string[]: The connector types of the connection. There are several if machines define "
        .. "the same name differently.", nodes = "string[]",
      daemons = "string[]",
    },
    Publication = {
      "A published version of a workflow.",
      name = "string", version = "integer", file = "Text", time_ms = "number", author = "string?", note = "Text?",
      source = "Text?: The text of the workflow definition. Only GET /definitions/{name} returns this field.",
      active = "Publication?: Present if this version was rolled back automatically. It is the version that runs.",
      warnings = WARNINGS_FIELD,
      would_be_refused = "string?: Present if the author no longer has the permissions that this version needs. The "
        .. "text explains what is missing.",
    },
    DefinitionProblem = { "An error in a workflow definition.", message = "Text", where = "Text?", line = "integer?" },
    DefinitionStep = {
      "A step of a workflow definition.",
      index = "integer", name = "string", kind = "string", use = "string", line = "integer?", options = "map<any>?",
      after = "string[]: The steps from which this step receives records.",
    },
    DryRun = {
      "The result of a workflow's dry run.", records = "DryRunRecord[]",
      messages = "Text[]: The messages that the steps logged during the dry run.",
      ok = "boolean?: False if the dry run found an error.", errors = "Text[]?",
    },
    DryRunRecord = {
      "One record's path through the workflow's steps in a dry run.", record = "integer", source = "string?",
      steps = "DryRunStep[]",
    },
    DryRunStep = {
      "The result of one workflow step for one record in a dry run.",
      step = "string", json = "Text?: The record that the step produced, as JSON.",
      failed = "Text?: The error message, if the step failed on the record.",
    },
    Rollout = {
      "The rollout of a new workflow version to daemons.",
      name = "string", version = "integer", before = "integer: The workflow version that ran before the rollout.",
      state = "string",
      by = "string?: The canary: the daemon that tries the new version first.", since_ms = "integer",
      reason = "Text?: Why the new version was rolled back.",
      waiting = "Text?: What must happen before the rollout can continue.",
    },
    FailedRecord = {
      "A record that a workflow could not deliver.",
      key = "Text?", workflow = "string", source = "string?", part = "Text?", step = "string", reason = "Text",
      record = "Text: The failed record, as JSON.", size = "integer?", time_ms = "number",
      tag = "string?: A digest of the record's content, for the parameter `if-tag`.",
    },
    FailureReason = {
      "A group of failed records that failed for the same reason.",
      workflow = "string", step = "string", reason = "Text", count = "integer", last_ms = "number?",
      general = "Text?: The failure reason, with the values that are specific to one record left out.",
      daemon = "string?", unapplied = "integer?: The number of changes (CDC) that a destination still awaits.",
    },
    Discarded = {
      "The failed records were discarded.", discarded = "integer: The number of failed records that were discarded.",
      warning = "string?: Present if a destination can now differ from its source.",
    },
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
      "The workflow definition was published, or a dry run succeeded.",
      name = "string", version = "integer?", warnings = WARNINGS_FIELD,
      what = "string: The effect on the workflow: `new`, `changed` or `unchanged`. "
        .. "A dry run reports \"would be new\" or \"would change\".",
    },
    ["POST /definitions/check"] = {
      "The result of checking a workflow definition. The definition is valid if `problems` is empty.",
      name = "string?", doc = "string?", on = "map<any>?: The labels that a daemon must have to run the workflow.",
      problems = "DefinitionProblem[]", steps = "DefinitionStep[]?", warnings = WARNINGS_FIELD,
    },
    ["POST /definitions/try"] = "DryRun",
    ["GET /definitions/:name"] = "Publication",
    ["GET /definitions/:name/diff"] = {
      "The differences between two versions of a workflow definition.",
      name = "string", from = "integer", to = "integer", differs = "boolean",
      diff = "Text: The changes to the definition, as a unified diff.",
    },
    ["DELETE /definitions/:name"] = "Removed",
    ["GET /definitions/:name/versions"] = "page<Publication>",
    ["POST /definitions/:name/rollback"] = "Publication",
    ["POST /definitions/:name/move"] = {
      "The workflow's move to another daemon has started or finished.",
      name = "Text", daemon = "string",
      has_moved = "boolean: Whether the move is complete. False while the previous daemon is still handing the "
        .. "workflow over.",
    },
    ["POST /definitions/:name/rollout"] = "Rollout",
    ["GET /rollouts"] = "page<Rollout>",
    ["GET /failed"] = "page<FailedRecord>",
    ["GET /failed/reasons"] = "FailureReason[]",
    ["POST /failed/try"] = "DryRun",
    ["POST /failed/retry"] = "Retried",
    ["POST /failed/discard"] = "Discarded",
    ["GET /failed/records/*key"] = "FailedRecord",
    ["PUT /failed/records/*key"] = { "The record was changed.", done = "boolean", tag = "string?: Its new tag." },
    ["DELETE /failed/records/*key"] = "Discarded",
  },
}
