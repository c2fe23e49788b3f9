-- `mycorrizal workflow run FILE`: runs one workflow without a cluster. A small private node stores its positions and
-- failed records.

local backlog_gc <const> = require "mycorrizal.connector.backlog_gc"
local core <const> = require "mycorrizal.core"
local cron_schedule <const> = require "mycorrizal.workflow.supervisor.cron_schedule"
local data_directory <const> = require "mycorrizal.workflow.cli.data_directory"
local definition_load <const> = require "mycorrizal.workflow.definition.load"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local directory <const> = require "mycorrizal.io.directory"
local loop <const> = require "mycorrizal.io.loop"
local myco <const> = require "mycorrizal"
local paused_tables <const> = require "mycorrizal.workflow.engine.paused_tables"
local progress <const> = require "mycorrizal.workflow.cli.progress"
local resync <const> = require "mycorrizal.workflow.cli.resync"
local rewind <const> = require "mycorrizal.workflow.engine.rewind"
local row_order <const> = require "mycorrizal.workflow.failures.row_order"
local run <const> = require "mycorrizal.workflow.engine.run"
local sighup_reload <const> = require "mycorrizal.workflow.cli.sighup_reload"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local tty <const> = require "mycorrizal.io.tty"

local EXIT_OK <const>, EXIT_FAILED <const>, EXIT_INVALID <const> = 0, 1, 2

local M <const> = {}

local function print_error(...)
  io.stderr:write("mycorrizal: ", text.printable(table.concat({ ... })), "\n")
end

local FROM_DESCRIPTIONS <const> = { start = "from the beginning", now = "with new records only" }

-- Validates --from, which is "start", "now" or a time, and converts a time to ms in place.
local function parse_from_option(options)
  if not options.from or FROM_DESCRIPTIONS[options.from] then return true end
  local time_ms, message = text.parse_time(options.from --[[@as string]], loop.wall_ms())
  options.from = time_ms
  return time_ms ~= nil or print_error("--from must be start, now or a time; ", message)
end

local function confirm_position_reset(plan, data_dir, options)
  if not options.from or options.yes or not directory.exists(data_dir) then return true end
  if not tty.is_terminal(0) then
    return print_error("--from discards the positions stored in ", data_dir,
      ": pass --yes to confirm when there is no terminal")
  end
  local from_description = FROM_DESCRIPTIONS[options.from]
    or ("from the position that it had at %s"):format(text.show_time(options.from --[[@as integer]]))
  return tty.confirm(("Discard the stored positions of %s and start %s?"):format(plan.name, from_description))
end

local RELEASE_INTERVAL_MS <const>, REQUEST_POLL_MS <const> = 1000, 1000

-- Node configuration that moves most of a source's buffer from memory to an object store in the data directory.
local BUFFERED_NODE_CONFIG <const> = 'return { policies = { persistence = "sparing" } }'

local function open_node(plan, data_dir)
  local options, store_path = { name = "workflow", data = data_dir, thread = true }, data_dir .. "/store"
  if definition_plan.has_listening_source(plan) or directory.exists(store_path) then
    options.store, options.config = "file:" .. store_path, BUFFERED_NODE_CONFIG
  end
  core.spare_memory()
  local node, message, code = myco.open(options)
  if not node then return nil, message, code end
  local is_ready
  is_ready, message, code = node:ready()
  if is_ready then return node end
  node:close()
  return nil, message, code
end

---@class myco.workflow.standalone
---@field plan myco.workflow.plan
---@field node myco.node
---@field directory string The data directory.
---@field options table
---@field start_points table? The checkpoints to start from, which rewind.lua has found for --from.
---@field running myco.workflow.run?
---@field waiting myco.task? The task that waits for the next scheduled run.
---@field stopped boolean?

-- Waits for the run to end. A request to copy a table again stops it early, as a source reads those only on opening.
local function wait_for_resync_or_end(self)
  local is_interrupted = false
  local cancel_timer
  local function poll_requests()
    is_interrupted = self.running.status == "running" and data_directory.list_request_files(self.directory)[1] ~= nil
    if is_interrupted then self.running:stop() else cancel_timer = loop.after(REQUEST_POLL_MS, poll_requests) end
  end
  cancel_timer = loop.after(REQUEST_POLL_MS, poll_requests)
  local status, reason = self.running:wait()
  if not is_interrupted then cancel_timer() end
  return status, reason, is_interrupted
end

-- Runs the workflow until it ends, and restarts it whenever a resync request interrupts it.
local function run_until_done(self, stop_at_end)
  if self.stopped then return "done" end
  local is_accepted <const>, message = resync.import_requests(self.node, self.plan.name, self.directory)
  if not is_accepted then
    print_error(message)
    return "failed", message
  end
  local options = self.options
  local progress_view = progress.new(options.json ~= nil)
  self.running = run.start(self.plan, {
    node = self.node, once = stop_at_end, from = options.from, start_points = self.start_points,
    retry_timeout_ms = stop_at_end and text.duration_ms(options.patience or "30s"),
    log = function(level, line) progress_view:log(level, line) end,
    on_failure = function(...) progress_view:report_failure(...) end,
  })
  options.from = nil
  progress_view:start_display(self.running)
  local status, reason, is_interrupted = wait_for_resync_or_end(self)
  progress_view:close()
  if status == "failed" then print_error(reason) end
  if status == "done" and self.running.counts.failed > 0 then
    status, reason = "some failed", ("%d records failed"):format(self.running.counts.failed)
  end
  local unapplied <const> = status == "done" and stop_at_end and not is_interrupted
    and row_order.count_unapplied(self.running)
  if unapplied then
    status, reason = "some failed", ("%d changes have failed or are held back, so a destination differs from its "
      .. "source: while the workflow runs, see `pulse failed list`, and retry or discard them"):format(unapplied)
    print_error(reason)
  end
  local paused <const> = status == "done" and not is_interrupted and paused_tables.list(self.running)
  if paused then
    status, reason = "failed", paused_tables.summarize(paused)
    print_error(reason)
  end
  if not is_interrupted or status == "failed" then return status, reason end
  local next_status <const>, next_reason = run_until_done(self, stop_at_end)
  if next_status == "done" then return status, reason end
  return next_status, next_reason
end

local function run_on_schedule(self)
  local store, message = state_store.open(self.node)
  if not store then return "failed", message end
  local last_run, status = (store:run_history(self.plan.name) or {})[1], "done"
  local last_run_ms = last_run and last_run.due_ms or loop.wall_ms() // 1
  while not self.stopped do
    self.waiting = task.spawn(cron_schedule.wait, self.plan.schedule, last_run_ms, function() return self.stopped end)
    local due_ms = self.waiting:join()
    if not due_ms then break end
    local started_ms = loop.wall_ms() // 1
    local reason
    status, reason = run_until_done(self, true)
    last_run_ms = started_ms -- This run also covers all scheduled times that were missed before it began.
    store:record_run(self.plan.name, {
      due_ms = last_run_ms, began_ms = started_ms, took_ms = loop.wall_ms() // 1 - started_ms, status = status,
      message = reason,
      records = self.running and self.running.counts.read, failed = self.running and self.running.counts.failed,
    })
  end
  return status
end

-- Finds the checkpoints that --from refers to. Call it before discarding stored positions, in case it fails.
local function find_checkpoints(self)
  local function log(_, line) print_error(line) end
  local message
  self.start_points, message = rewind.find_start_points(self.plan, { node = self.node, log = log }, self.options.from)
  return self.start_points ~= nil or print_error(message)
end

local function stop_gracefully(self)
  self.stopped = true
  if self.waiting then self.waiting:cancel() end
  if self.running then self.running:stop() end
end

-- Handles SIGINT and SIGTERM until the returned function is called.
local function watch_stop_signals(self)
  local on_reply
  local thread <const> = assert(core.runner(self.node.handle, "mycorrizal.workflow.cli.signal_thread", function(message)
    if message == "stop" then stop_gracefully(self) else on_reply(message) end
  end))
  local function request(message, callback)
    on_reply = callback
    core.runner_send(thread, message)
    return true
  end
  assert(task.await(request, self.plan.name), "the thread that handles signals did not start")
  return function() task.await(request, false) end
end

--- Starts to report code that blocks the thread. Call it before loading connectors, which copy the watched functions.
---@param file string
function M.watch_code(file)
  core.watch_code(function(location)
    print_error(("warn: %s: Lua code has blocked the thread of %s for 10 s. If that code does not return, fix it, and "
      .. "end the process with two signals, a second apart"):format(location, definition_load.name_of(file)))
  end)
end

---@param file string
---@param options table The command-line options.
---@return integer status
---@return boolean? is_interrupted A signal has stopped the run.
function M.run(file, options)
  local _ <close> = setmetatable({}, { __close = sighup_reload.handle_sighup({ file, options.config }, print_error) })
  if not options.from or options.yes then M.watch_code(file) end -- A prompt would be reported as blocked code.
  local plan = definition_plan.load_or_print_errors(file, options.connections)
  if not plan then return EXIT_INVALID end
  local data_dir = data_directory.path(plan, options)
  if not parse_from_option(options) or not confirm_position_reset(plan, data_dir, options) then return EXIT_INVALID end
  local node, message = open_node(plan, data_dir)
  if not node then
    print_error(data_dir, ": ", message)
    return EXIT_FAILED
  end
  backlog_gc.use_normal_pause()
  local self = { plan = plan, node = node, options = options, directory = data_dir }
  local cancel_release_timer
  local function release_library_memory()
    core.settle_libraries()
    cancel_release_timer = loop.after(RELEASE_INTERVAL_MS, release_library_memory)
  end
  release_library_memory()
  local stop_watching <const> = watch_stop_signals(self)
  local status = "failed"
  if find_checkpoints(self) then
    local is_scheduled = plan.schedule and not options.once
    if is_scheduled then status = run_on_schedule(self) else status = run_until_done(self, options.once ~= nil) end
  end
  stop_watching()
  cancel_release_timer()
  node:close()
  return status == "done" and EXIT_OK or EXIT_FAILED, self.stopped
end

return M
