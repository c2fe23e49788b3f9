-- `mycorrizal workflow verify FILE [TABLE…]`: prints a line for each table, and examples of the rows that differ.

local data_directory <const> = require "mycorrizal.workflow.cli.data_directory"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local json <const> = require "mycorrizal.json"
local platform <const> = require "mycorrizal.io.platform"
local text <const> = require "mycorrizal.text"
local verify_run <const> = require "mycorrizal.workflow.verify.run"

local EXIT_EQUAL <const>, EXIT_DIFFERENT <const>, EXIT_INVALID <const>, EXIT_UNKNOWN <const> = 0, 1, 2, 3

local M <const> = {}

local function print_line(line)
  io.stdout:write(text.printable(line), "\n")
  io.stdout:flush()
end

local function pluralize(count, noun) return ("%d %s%s"):format(count, noun, count == 1 and "" or "s") end

local function summarize_result(result)
  if result.status == "unknown" then return "not compared: " .. result.message end
  if result.status == "paused" then return "paused: " .. result.message end
  if result.message then return "different: " .. result.message end
  local changing_note <const> = result.changing > 0
    and ("; %d kept changing, so only their stable values were compared"):format(result.changing) or ""
  if result.status == "equal" then return ("equal (%s%s)"):format(pluralize(result.rows, "row"), changing_note) end
  local count_texts <const> = {}
  for _, problem in ipairs { "missing", "extra", "changed" } do
    if result[problem] > 0 then count_texts[#count_texts + 1] = ("%d %s"):format(result[problem], problem) end
  end
  return ("different: %s%s (%s%s)"):format(result.is_partial and "at least " or "", table.concat(count_texts, ", "),
    pluralize(result.rows, "row"), changing_note)
end

local function print_result(result, show_destination)
  print_line(("%s%s: %s"):format(result.table, show_destination and " in " .. result.destination or "",
    summarize_result(result)))
  for _, example in ipairs(result.examples or {}) do
    print_line(("  %-7s  %s%s"):format(example.problem, example.key,
      example.columns and (" (%s)"):format(table.concat(example.columns, ", ")) or ""))
  end
  if result.blocked_by then print_line("  the workflow cannot write to this table: " .. result.blocked_by) end
end

local function shell_quote(word)
  if platform.is_windows then return platform.quote(word) end
  return word:find "^[%w_./][%w_./-]*$" and word or ("'%s'"):format(word:gsub("'", "'\\''"))
end

local function print_resync_commands(heading, file, options, names)
  if names[1] then print_line(heading) end
  for _, name in ipairs(names) do
    local words <const> = { "  mycorrizal workflow resync", shell_quote(file), shell_quote(name) }
    for _, option in ipairs { "data", "config" } do
      if options[option] then words[#words + 1] = ("--%s %s"):format(option, shell_quote(options[option])) end
    end
    print_line(table.concat(words, " "))
  end
end

local function print_advice(file, options, findings, is_stopped)
  if findings.has_gap then
    return print_line("The source no longer has the changes that the workflow needs next. To copy all tables again, "
      .. "start the workflow with --from start.")
  elseif findings.is_blocked then
    print_line("The workflow has stopped at the error above, so later changes are missing in all tables. Fix its "
      .. "cause, and the workflow continues.")
  elseif findings.different[1] then
    if is_stopped then
      print_line "The workflow is not running, so changes that it has not delivered yet count as differences."
    end
    print_resync_commands("To copy a table again, run:", file, options, findings.different)
  end
  print_resync_commands("To continue a paused table, fix the cause, and then run:", file, options, findings.paused)
end

local function add_finding(findings, result)
  local names <const> = findings[result.status]
  if not names[result.table] then names[#names + 1], names[result.table] = result.table, true end
  findings.is_blocked = findings.is_blocked or result.blocked_by ~= nil
  findings.has_gap = findings.has_gap or result.has_gap
end

---@param file string
---@param options table
---@return integer status
function M.run(file, options)
  local plan <const> = definition_plan.load_or_print_errors(file, options.connections)
  if not plan then return EXIT_INVALID end
  local destination_count = 0
  for _, step in ipairs(plan.steps) do
    destination_count = destination_count + (step.role == "destination" and 1 or 0)
  end
  local findings <const> = { equal = {}, different = {}, paused = {}, unknown = {} }
  local warned <const> = {}
  local settings <const> = {
    tables = options.tables, is_stopped = data_directory.is_in_use(data_directory.path(plan, options)) == false,
    only_databases = options.is_part_of_finish, timeout_ms = text.duration_ms(options.patience or "30s"),
    warn = function(message)
      if not warned[message] then io.stderr:write("mycorrizal: warning: ", text.printable(message), "\n") end
      warned[message] = true
    end,
    report = function(result)
      result.event = options.is_part_of_finish and "verified" or nil
      if options.json then print(json.encode(result)) else print_result(result, destination_count > 1) end
      add_finding(findings, result)
    end,
  }
  -- Catches errors, because an uncaught one would exit with status 1, which here means that the tables differ.
  local has_returned <const>, ok, message, code = pcall(verify_run.run, plan, settings)
  if not has_returned then ok, message = nil, tostring(ok) end
  if not ok then
    io.stderr:write("mycorrizal: cannot verify: ", text.printable(message), "\n")
    return code == "EINVAL" and EXIT_INVALID or EXIT_UNKNOWN
  end
  if not options.json then print_advice(file, options, findings, settings.is_stopped) end
  if findings.different[1] or findings.paused[1] then return EXIT_DIFFERENT end
  return findings.unknown[1] and EXIT_UNKNOWN or EXIT_EQUAL
end

return M
