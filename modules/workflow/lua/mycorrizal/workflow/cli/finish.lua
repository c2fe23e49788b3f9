-- `mycorrizal workflow finish FILE`: catches up, completes the destination's schema, and verifies the rows.

local data_directory <const> = require "mycorrizal.workflow.cli.data_directory"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local directory <const> = require "mycorrizal.io.directory"
local finish_run <const> = require "mycorrizal.workflow.finish.run"
local json <const> = require "mycorrizal.json"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local run_standalone <const> = require "mycorrizal.workflow.cli.run_standalone"
local text <const> = require "mycorrizal.text"
local verify <const> = require "mycorrizal.workflow.cli.verify"

local EXIT_OK <const>, EXIT_FAILED <const>, EXIT_INVALID <const>, EXIT_UNKNOWN <const> = 0, 1, 2, 3
local STATUS_NAMES <const> = { [EXIT_OK] = "finished", [EXIT_FAILED] = "failed", [EXIT_UNKNOWN] = "unknown" }

local M <const> = {}

local function print_line(line)
  io.stdout:write(line, "\n")
  io.stdout:flush()
end

local function format_event(event)
  if event.event == "waiting" then return "waiting: " .. event.message end
  local prefix <const> = event.table and event.table .. ": " or ""
  if event.event == "statement" then return prefix .. event.action end
  if event.event == "failed" then return ("%scannot %s: %s"):format(prefix, event.action, event.message) end
  return ("%s %s%s%s: %s"):format(event.kind == "name" and "renamed:" or "not translated:", prefix, event.kind,
    event.name and " " .. event.name or "", event.message)
end

local function print_event(event, options, shows_destination)
  if options.json then return print_line(json.encode(event)) end
  local line <const> = text.printable((shows_destination and event.destination .. ": " or "") .. format_event(event))
  print_line(options.dry_run and "-- " .. line or line)
  if event.event == "failed" then print_line("  " .. text.printable(event.sql)) end
  if event.event == "statement" and options.dry_run then print_line(event.sql .. ";") end
end

-- Runs a stopped workflow to the end of its input. Returns whether it did, or nil if it failed or was interrupted.
local function run_if_stopped(file, path, options)
  if data_directory.is_in_use(path) or not directory.exists(path) then return false end
  local status <const>, is_interrupted <const> = run_standalone.run(file, merge_tables(options, { once = "true" }))
  if is_interrupted then return nil end
  if status == EXIT_OK then return true end
  if data_directory.is_in_use(path) ~= false then return false end -- Another process may have the directory.
end

local function finish(file, plan, options, report)
  local path <const>, failure_count = data_directory.path(plan, options), 0
  local has_run <const> = not options.dry_run and run_if_stopped(file, path, options)
  if has_run == nil then return EXIT_UNKNOWN, "the workflow did not deliver all changes" end
  local ok <const>, message = finish_run.run(plan, {
    is_dry_run = options.dry_run ~= nil, has_run = has_run, timeout_ms = text.duration_ms(options.patience or "30s"),
    combines_notes = not options.json,
    has_requests = function() return data_directory.list_request_files(path)[1] ~= nil end,
    report = function(event)
      failure_count = failure_count + (event.event == "failed" and 1 or 0)
      report(event)
    end,
  })
  if not ok then return EXIT_UNKNOWN, message end
  if options.dry_run then return EXIT_OK end
  local status <const> = verify.run(file, merge_tables(options, { is_part_of_finish = true }))
  if failure_count > 0 then
    return EXIT_FAILED, ("%d of the statements failed. Correct the cause, or create the object by hand under the same "
      .. "name, and run the command again"):format(failure_count)
  end
  if status == EXIT_OK then return EXIT_OK end
  return status, status == EXIT_FAILED and "the tables differ" or "not all tables could be compared"
end

---@param file string
---@param options table
---@return integer status
function M.run(file, options)
  run_standalone.watch_code(file)
  local plan <const> = definition_plan.load_or_print_errors(file, options.connections)
  if not plan then return EXIT_INVALID end
  local syncs <const>, note_count = finish_run.list_syncs(plan), 0
  if not syncs[1] then
    io.stderr:write("mycorrizal: cannot finish: the workflow does not apply the changes of a postgres-changes or "
      .. "mysql-changes source to a postgres, mysql or sqlite destination\n")
    return EXIT_INVALID
  end
  -- Catches errors, because an uncaught one would exit with status 1, which has another meaning here.
  local has_returned, status, message = pcall(finish, file, plan, options, function(event)
    note_count = note_count + (event.event == "note" and 1 or 0)
    print_event(event, options, syncs[2] ~= nil)
  end)
  if not has_returned then status, message = EXIT_UNKNOWN, tostring(status) end
  if message then io.stderr:write("mycorrizal: cannot finish: ", text.printable(message), "\n") end
  if options.dry_run then return status end
  if options.json then
    print_line(json.encode { event = "result", status = STATUS_NAMES[status], message = message, notes = note_count })
  elseif status == EXIT_OK then
    print_line(note_count == 0 and "Finished." or "Finished. Review the notes above before the cut-over.")
  end
  return status
end

return M
