-- The `pulse failed` commands, which manage the records that workflows could not deliver.

local core <const> = require "mycorrizal.core"
local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local retry_failed_records <const> = require "mycorrizal.workflow.failures.retry_failed_records"
local row_order <const> = require "mycorrizal.workflow.failures.row_order"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local workflow_dry_run <const> = require "mycorrizal.command.workflow_dry_run"
local workflow_location <const> = require "mycorrizal.command.workflow_location"

local JSON <const> = require("mycorrizal.command.flags").json

local LISTED_RECORDS_MAX <const> = 1000
local OUTPUT_RECORDS_MAX <const> = 100 -- The most output records that `failed try` shows for one failed record.

-- Opens the septa `positions` and `failed` without creating them. They do not exist until a workflow has run.
local function open_store(context)
  local store = {}
  for _, name in ipairs { "positions", "failed" } do
    local septum, message, code = context.node.mycel:septum(name)
    if not septum then return nil, message, code end
    store[name] = septum
  end
  return store
end

local function tag_of(content) return core.digest(content):sub(1, 32) end

local function empty_if_not_found(message, code)
  if code == "ENOTFOUND" then return { value = {}, rows = {}, columns = { "key" }, text = "" } end
  return nil, message, code
end

-- Replaces the numbers and quoted strings in a failure reason with "…", so that similar reasons can be grouped. Keeps
-- HTTP status codes, which follow "status", "HTTP" or "answers", or start the reason as in "404 Not Found".
local function generalize_reason(reason)
  local masked_reason <const> = reason:gsub('"[^"\n]*"', '"…"'):gsub("'[^'\n]*'", "'…'")
  return (masked_reason:gsub("()%f[%w](%-?%d[%d.]*)%f[%W]()", function(from, number, to)
    if not number:find "^[1-5]%d%d%.?$" then return "…" end
    local previous_word <const> = masked_reason:sub(math.max(1, from - 8), from - 1):match "(%a+) $"
    local is_status <const> = previous_word == "status" or previous_word == "HTTP" or previous_word == "answers"
      or from == 1 and (masked_reason:find("^:", to) or masked_reason:find("^ %u", to))
    return is_status and number or "…"
  end))
end

-- Returns true if a failed record matches --step and --reason.
local function matches_filter_flags(record, flags)
  return (not flags.step or record.step == flags.step)
    and (not flags.reason or record.reason == flags.reason or generalize_reason(record.reason) == flags.reason)
end

-- Iterates over the failed records of one workflow, or of all. The keys of a workflow that runs on every node start
-- with "NAME@NODE/", and both NAME and NAME@NODE select them.
local function records_of(store, workflow)
  local next_record <const>, state <const>, first <const>, closer <const> = store.failed:scan(workflow)
  return function(_, previous)
    local key, record = next_record(state, previous)
    while key and workflow and not key:find("^[/@]", #workflow + 1) do key, record = next_record(state, key) end
    return key, record
  end, nil, first, closer
end

-- Returns up to LIST_MAX failed records of one workflow, or of all workflows, oldest first.
local function find_failed_records(store, workflow, flags)
  local records = {}
  for key, record in records_of(store, workflow) do
    if matches_filter_flags(record, flags) then
      record.key, record.tag = key, tag_of(record.record)
      records[#records + 1] = record
    end
    if #records == LISTED_RECORDS_MAX then break end
  end
  table.sort(records, function(a, b)
    if a.time_ms ~= b.time_ms then return a.time_ms < b.time_ms end
    return a.key < b.key
  end)
  return records
end

local function list_failed(context, args, flags)
  local store, message, code = open_store(context)
  if not store then return empty_if_not_found(message, code) end
  local records, rows = find_failed_records(store, args.workflow, flags), {}
  for i, record in ipairs(records) do
    rows[i] = { key = record.key, step = record.step, reason = record.reason, record = record.record:sub(1, 60) }
  end
  return { value = records, rows = rows, columns = { "key", "step", "reason", "record" } }
end

local function count_reasons(store, workflow_name)
  local rows_by_id, rows = {}, {}
  for key, record in records_of(store, workflow_name) do
    local workflow, general = key:match "^[^/]*", generalize_reason(record.reason)
    local id = table.concat({ workflow, record.step, general }, "\0")
    local row = rows_by_id[id]
    if not row then
      row = {
        workflow = workflow, step = record.step, reason = record.reason, general = general, count = 0, last_ms = 0,
      }
      rows_by_id[id], rows[#rows + 1] = row, row
    end
    row.count, row.last_ms = row.count + 1, math.max(row.last_ms, record.time_ms)
    if record.row_keys and row_order.is_change(record.record) then row.unapplied = (row.unapplied or 0) + 1 end
    if row.count > 1 then row.reason = general end
  end
  return rows
end

local function runs_workflow(daemon, name)
  for _, workflow in ipairs(daemon.workflows) do
    if workflow.name == workflow_location.workflow_of(name) then return true end
  end
  return false
end

-- Asks a daemon for its failure reasons. If it is offline or shares no records, returns one row with only the count.
local function query_daemon_reasons(context, daemon, workflow_name)
  local result, message = workflow_location.run_on_daemon(context, daemon.name, {
    what = "failed reasons", args = { workflow = workflow_name }, flags = {},
  })
  if result and result.value then return result.value end
  if workflow_name then
    if not runs_workflow(daemon, workflow_name) then return {} end
    message = ("%s (the count covers all workflows of this daemon)"):format(message)
  end
  return { {
    workflow = daemon.name, step = "?", reason = message, general = message, count = daemon.failed, last_ms = 0,
    is_kept = true,
  } }
end

-- Appends to `rows` the failure reasons of all daemons that have failed records. Queries the daemons concurrently.
local function add_daemon_reasons(context, workflow_name, rows)
  local registry, message, code = daemon_registry.open(context.node)
  if not registry then return nil, message, code end
  local query_tasks = {}
  for _, daemon in ipairs(registry:list_daemons()) do
    if daemon.failed > 0 and daemon.state ~= "revoked" then
      query_tasks[#query_tasks + 1] = { daemon.name, task.spawn(query_daemon_reasons, context, daemon, workflow_name) }
    end
  end
  for _, query in ipairs(query_tasks) do
    for _, row in ipairs(query[2]:join()) do
      row.daemon = query[1]
      rows[#rows + 1] = row
    end
  end
  return true
end

local function list_reasons(context, args, flags)
  local store, message, code = open_store(context)
  if not store and code ~= "ENOTFOUND" then return nil, message, code end
  local rows = store and count_reasons(store, args.workflow) or {}
  if flags.daemons then
    local ok
    ok, message, code = add_daemon_reasons(context, args.workflow, rows)
    if not ok then return nil, message, code end
  end
  table.sort(rows, function(a, b)
    if a.count ~= b.count then return a.count > b.count end
    return a.workflow .. a.step .. a.general < b.workflow .. b.step .. b.general
  end)
  return { value = rows, columns = { "count", "workflow", "step", "reason" } }
end

local function show_failed(context, args)
  local store, message, code = open_store(context)
  if not store then return nil, message, code end
  local record, err, err_code = store.failed:get(args.key)
  if record == nil and err_code then return nil, err, err_code end
  if not record then return { missing = "the failed record does not exist" } end
  record.tag = tag_of(record.record)
  local lines = { record.record }
  for _, name in ipairs { "reason", "step", "source", "part", "number", "offset", "size", "attempts", "tag" } do
    if record[name] then lines[#lines + 1] = ("%-9s%s"):format(name, text.printable(tostring(record[name]), true)) end
  end
  return { value = record, text = table.concat(lines, "\n") .. "\n" }
end

local function edit_failed(context, args, flags)
  local store, message, code = open_store(context)
  if not store then return nil, message, code end
  local is_changed
  local ok, err, err_code = store.failed:update(args.key, function(record)
    if not record then return nil end
    is_changed = flags["if-tag"] and flags["if-tag"] ~= tag_of(record.record)
    if not is_changed then record.record, record.size = args.record, #args.record end
    return record
  end)
  if not ok and err_code then return nil, err, err_code end
  if not ok then return { missing = "the failed record does not exist" } end
  if is_changed then return nil, "another client has edited the failed record since you read it", "ECONFLICT" end
  return { value = { done = true, tag = tag_of(args.record) }, text = "" }
end

local function select_keys(store, args, flags)
  if flags.all then
    local keys = {}
    for key, record in records_of(store, args.key) do
      if matches_filter_flags(record, flags) then keys[#keys + 1] = key end
    end
    return keys
  end
  return args.key and { args.key }
end

-- Returns a command that calls action(store, keys) for the selected failed records, and reports their number.
local function bulk_command(action, count_field, summary_format)
  return function(context, args, flags)
    local store, message, code = open_store(context)
    if not store then return empty_if_not_found(message, code) end
    local keys = select_keys(store, args, flags)
    if not keys then return nil, "specify the KEY of a failed record, or --all [WORKFLOW]", "EINVAL" end
    local record_count
    record_count, message, code = action(store, keys) -- After a success, `message` is a warning.
    if not record_count then return nil, message, code end
    if record_count == 0 then return { missing = "the failed record does not exist" } end
    return {
      value = { [count_field] = record_count, warning = message },
      text = summary_format:format(record_count) .. (message and ("warning: %s\n"):format(message) or ""),
    }
  end
end

local retry_failed <const> =
  bulk_command(retry_failed_records.request_replay, "retried", "queued %d failed records for retry\n")
local discard_failed <const> = bulk_command(retry_failed_records.discard, "discarded", "discarded %d failed records\n")

-- Dry-runs a failed record, using the same code that a retry would use.
local function try_failed(context, args, flags)
  local store, request, record, message, code
  store, message, code = open_store(context)
  if store then record, message, code = store.failed:get(args.key) end
  if not record and code and code ~= "ENOTFOUND" then return nil, message, code end
  if not record then return { missing = "the failed record does not exist" } end
  request, message, code = workflow_dry_run.request_for_target(context.node, workflow_location.workflow_of(args.key))
  if not request then return code == "ENOTFOUND" and { missing = message } or nil, message, code end
  record.record = flags.edit or record.record
  request.failed, request.records = record, OUTPUT_RECORDS_MAX
  return workflow_dry_run.run(context, request)
end

local STEP_FLAG <const> = { "STEP", "Select only records that failed at this step." }
local REASON_FLAG <const> = {
  "TEXT", "Select only records that failed for this reason, as shown by `pulse failed reasons`.",
}
local SELECTION_FLAGS <const> = {
  json = JSON,
  all = {
    false,
    "Select all failed records. To select only those of one workflow, pass the workflow's name as the argument.",
  },
  step = STEP_FLAG,
  reason = REASON_FLAG,
}

-- Wraps a command so that --daemon forwards it to that daemon, which stores the failed records of its own workflows.
local function make_forwardable(name, run)
  return function(context, args, flags)
    if not flags.daemon then return run(context, args, flags) end
    return workflow_location.run_on_daemon(context, flags.daemon, { what = name, args = args, flags = flags })
  end
end

local DAEMON_FLAG <const> = {
  "DAEMON", "Act on the failed records stored on this daemon instead of those in the cluster.", names = "daemons",
}
SELECTION_FLAGS.daemon = DAEMON_FLAG

local WORKFLOW_ARG <const> = { "workflow", "Include only the records of this workflow.", optional = true }

---@type myco.command[]
return {
  {
    name = "failed list", summary = "Lists up to 1,000 records that failed in workflows, oldest first.",
    args = { WORKFLOW_ARG },
    flags = { json = JSON, step = STEP_FLAG, reason = REASON_FLAG, daemon = DAEMON_FLAG },
    run = make_forwardable("failed list", list_failed),
  },
  {
    name = "failed reasons", summary = "Counts failed records by reason, most frequent first.",
    args = { WORKFLOW_ARG }, run = make_forwardable("failed reasons", list_reasons),
    flags = { json = JSON, daemon = DAEMON_FLAG, daemons = { false, "Also count the failed records that are stored on "
      .. "daemons." } },
  },
  {
    name = "failed show", summary = "Shows a failed record in full, with the reason for the failure.",
    args = { { "key", "Key of the failed record, as shown by `pulse failed list`." } },
    flags = { json = JSON, daemon = DAEMON_FLAG }, missing = "the failed record does not exist",
    run = make_forwardable("failed show", show_failed),
  },
  {
    name = "failed edit", summary = "Replaces the content of a failed record.",
    doc = "The edited record is not processed again until you run `pulse failed retry`.",
    args = {
      { "key", "Key of the failed record, as shown by `pulse failed list`." },
      { "record",
        "New content of the record. Write it in the format that the workflow's source reads, such as JSON or CSV." },
    },
    flags = {
      json = JSON, daemon = DAEMON_FLAG,
      ["if-tag"] = { "TAG", "Make the change only if the record still has this `tag` from `pulse failed show`." },
    },
    missing = "the failed record does not exist", run = make_forwardable("failed edit", edit_failed),
  },
  {
    name = "failed try", summary = "Tests a failed record, showing it before and after each step.",
    doc = "Nothing is written, and the stored record does not change. Use --edit to test a corrected record, and "
      .. "`pulse failed edit` to save the correction.",
    args = { { "key", "Key of the failed record, as shown by `pulse failed list`." } },
    flags = {
      json = JSON, edit = { "RECORD", "Use this text as the test input instead of the stored record. Write it in the "
        .. "format that the workflow's source reads, such as JSON or CSV." },
      daemon = DAEMON_FLAG,
    },
    missing = "the failed record does not exist", limit = 75,
    client = workflow_location.route_to_workflow_node("failed try", nil, 75),
    run = workflow_location.with_daemon_fallback("failed try", try_failed),
  },
  {
    name = "failed retry", summary = "Sends failed records through their workflow again.",
    doc = "A running workflow retries the records within a second, in their original order. A stopped workflow retries "
      .. "the records when it is next started.",
    args = { { "key", "Key of the failed record, or the name of a workflow if you pass --all.", optional = true } },
    flags = SELECTION_FLAGS, missing = "the failed record does not exist",
    run = make_forwardable("failed retry", retry_failed),
  },
  {
    name = "failed discard", summary = "Deletes failed records without retrying them.",
    args = { { "key", "Key of the failed record, or the name of a workflow if you pass --all.", optional = true } },
    flags = SELECTION_FLAGS, missing = "the failed record does not exist",
    run = make_forwardable("failed discard", discard_failed),
  },
}
