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
end

local function shell_quote(word)
  if platform.is_windows then return platform.quote(word) end
  return word:find "^[%w_./][%w_./-]*$" and word or ("'%s'"):format(word:gsub("'", "'\\''"))
end

local function print_resync_advice(file, options, names, is_stopped)
  if is_stopped then
    print_line "The workflow is not running, so changes that it has not delivered yet count as differences."
  end
  print_line "To copy a table again, run:"
  for _, name in ipairs(names) do
    local words <const> = { "  mycorrizal workflow resync", shell_quote(file), shell_quote(name) }
    for _, option in ipairs { "data", "config" } do
      if options[option] then words[#words + 1] = ("--%s %s"):format(option, shell_quote(options[option])) end
    end
    print_line(table.concat(words, " "))
  end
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
  local differing_tables, is_listed, has_unknown = {}, {}, false
  local settings <const> = {
    tables = options.tables, is_stopped = data_directory.is_in_use(data_directory.path(plan, options)) == false,
    only_databases = options.is_part_of_finish, timeout_ms = text.duration_ms(options.patience or "30s"),
    report = function(result)
      result.event = options.is_part_of_finish and "verified" or nil
      if options.json then print(json.encode(result)) else print_result(result, destination_count > 1) end
      has_unknown = has_unknown or result.status == "unknown"
      if result.status == "different" and not is_listed[result.table] then
        differing_tables[#differing_tables + 1], is_listed[result.table] = result.table, true
      end
    end,
  }
  -- Catches errors, because an uncaught one would exit with status 1, which here means that the tables differ.
  local has_returned <const>, ok, message, code = pcall(verify_run.run, plan, settings)
  if not has_returned then ok, message = nil, tostring(ok) end
  if not ok then
    io.stderr:write("mycorrizal: cannot verify: ", text.printable(message), "\n")
    return code == "EINVAL" and EXIT_INVALID or EXIT_UNKNOWN
  end
  if differing_tables[1] and not options.json then
    print_resync_advice(file, options, differing_tables, settings.is_stopped)
  end
  return differing_tables[1] and EXIT_DIFFERENT or has_unknown and EXIT_UNKNOWN or EXIT_EQUAL
end

return M
