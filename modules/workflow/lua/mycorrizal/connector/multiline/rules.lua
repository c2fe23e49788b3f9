-- Decides whether a line belongs to the event before it. The rules form a state machine that gives each line a verdict:
--
--     "start"  The line starts a new event.
--     "join"   The line belongs to the event, and so do the "maybe" lines before it.
--     "maybe"  The line belongs to the event only if a "join" line follows.

local record <const> = require "mycorrizal.record"

local M <const> = {}

local JAVA_EXCEPTION_REGEX <const> = [[^([\w$]+\.)+[\w$]*(Exception|Error|Throwable|Failure)(\$[\w$]+)?(:.*)?$]]
-- Any class, as exceptions can have any name.
local JAVA_CLASS_NAME_REGEX <const> = [[^([\w$]+[.$])+[A-Z][\w$]*(: .*)?$]]
local TRACEBACK_REGEX <const> = [[^Traceback \(most recent call last\):$]]
local GROUP_TRACEBACK_REGEX <const> = [[^\s+\+ Exception Group Traceback \(most recent call last\):$]]
local PYTHON_ERROR_REGEX <const> = [[^([\w<>]+\.)*\w*(Error|Exception)(: .*)?$]]
local PYTHON_CLASS_NAME_REGEX <const> = [[^([\w<>]+\.)*[A-Z]\w*[a-z]\w*(: .*)?$]]
local GOROUTINE_REGEX <const> = [=[^(goroutine \d+ .*\]|runtime stack):$]=]
-- The first line of a log message has a time of day near its start, or begins with a level.
local LOG_HEADER_REGEX <const> =
  [[^(\S.{0,30})?\d\d:\d\d:\d\d|^\W?(TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|SEVERE|CRITICAL|FATAL)(\W|$)]]

-- A rule is { states in which it applies, regular expression, verdict, next state }. The first match wins, in this
-- order: the state's own rules, the rules for "*" (all states), and a rule without an expression. The state after an
-- ordinary line is "text", where "join" attaches a stack trace to the log message before it. The state
-- "message" has the same rules. It follows a log header, so further ordinary lines may belong to that message.
local PRESET_RULES <const> = {
  java = {
    { "text", JAVA_EXCEPTION_REGEX, "join", "java_message" },
    { "text", JAVA_CLASS_NAME_REGEX, "maybe", "java_message" },
    { "*", [[^\s+at \S.*\(.*\)]], "join", "java_frames" },
    { "*", [[^\s+\.\.\. \d+ (more|common frames omitted)]], "join", "java_frames" },
    { "*", [[^\s*(Caused by|Suppressed): ]], "join", "java_message" },
    { "*", JAVA_EXCEPTION_REGEX, "start", "java_message" },
    { "*", [[^Exception in thread "]], "start", "java_message" },
    { "java_message", nil, "maybe", "java_message" },
  },
  python = {
    { "text python_chain", TRACEBACK_REGEX, "join", "python_frames" },
    { "text python_chain", GROUP_TRACEBACK_REGEX, "join", "python_group" },
    { "python_frames", [[^\s]], "join", "python_frames" },
    { "python_frames python_chain", [[^[\w.<>]+(:.*)?$]], "join", "python_end" },
    { "python_group", [=[^\s+[|+]]=], "join", "python_group" },
    -- Matches a chained exception that was never raised: Python prints its name without a traceback.
    { "text", PYTHON_ERROR_REGEX, "maybe", "python_end" },
    { "text", PYTHON_CLASS_NAME_REGEX, "maybe", "python_cause" },
    { "python_message", PYTHON_ERROR_REGEX, "start", "text" },
    {
      "*", "^(During handling of the above exception|The above exception was the direct cause)", "join", "python_chain",
    },
    { "*", TRACEBACK_REGEX, "start", "python_frames" },
    { "*", GROUP_TRACEBACK_REGEX, "start", "python_group" },
    { "*", [[^  File ".*", line \d+]], "start", "python_frames" },
    { "python_end python_message", nil, "maybe", "python_message" },
  },
  go = {
    { "text go_message go_frames", GOROUTINE_REGEX, "join", "go_frames" },
    { "go_message", [[^(\t|\[signal |PC=0x|runtime: |fatal error: )]], "join", "go_message" },
    { "go_frames", [[^(\t.*:\d+( .*)?|\w+ +0x[0-9a-f]+|\.\.\..*frames elided\.\.\.)$]], "join", "go_frames" },
    { "go_frames", [[^(\S+\(.*\)|created by .*|-----)$]], "maybe", "go_frames" },
    { "*", "^(panic: |fatal error: |runtime: |SIG[A-Z]+: )", "start", "go_message" },
    { "*", GOROUTINE_REGEX, "start", "go_frames" },
    { "go_message", nil, "maybe", "go_message" },
  },
}

---@alias myco.multiline.verdict "start"|"join"|"maybe"
---@alias myco.multiline.rules fun(state: string, line: string): myco.multiline.verdict, string

local function rule_applies(rule, state, rule_class)
  if rule[1] == "*" then return rule_class == "general" end
  return rule_class == (rule[2] and "specific" or "last") and (" " .. rule[1] .. " "):find(" " .. state .. " ", 1, true)
end

local function rules_for_state(names, state)
  local rules <const> = {}
  for _, rule_class in ipairs { "specific", "general", "last" } do
    for _, name in ipairs(names) do
      for _, rule in ipairs(PRESET_RULES[name]) do
        if rule_applies(rule, state, rule_class) then
          rules[#rules + 1] = { regex = rule[2] and assert(record.regex(rule[2])), verdict = rule[3], state = rule[4] }
        end
      end
    end
  end
  return rules
end

local function rules_from_presets(preset_names)
  local by_state <const>, names <const> = {}, table.move(preset_names, 1, #preset_names, 1, {})
  table.sort(names) -- Tries Java's rules first, as they match exception names more strictly than Python's.
  local header <const> = assert(record.regex(LOG_HEADER_REGEX))
  return function(state, line)
    by_state[state] = by_state[state] or rules_for_state(names, state == "message" and "text" or state)
    for _, rule in ipairs(by_state[state]) do
      if not rule.regex or rule.regex:matches(line) then return rule.verdict, rule.state end
    end
    if line:find "^{" then return "start", "json" end -- Stack traces are never joined to a JSON line.
    if header:matches(line) then return "start", "message" end
    if state == "message" then return "maybe", "message" end
    return "start", "text"
  end
end

local function rules_from_patterns(start, continuation)
  return function(_, line)
    if start and start:matches(line) then return "start", "text" end
    return (not continuation or continuation:matches(line)) and "join" or "start", "text"
  end
end

--- Compiles the rules that a source's options describe. Returns nothing if the options do not join lines.
---@param options table
---@return myco.multiline.rules?
---@return string? message
---@return string? option the name of the invalid option
function M.compile(options)
  local regexes <const> = {}
  for _, name in ipairs { "multiline_start", "multiline_continue" } do
    if options[name] then
      local regex <const>, message = record.regex(options[name])
      if not regex then return nil, ("%s is not a valid regular expression: %s"):format(name, message), name end
      regexes[name] = regex
    end
  end
  local names <const> = options.multiline or {}
  for _, name in ipairs(names) do
    if not PRESET_RULES[name] then
      return nil, ("multiline has no preset '%s': use java, python or go, or set multiline_start to a regular "
        .. "expression"):format(tostring(name)), "multiline"
    end
  end
  if names[1] and next(regexes) then
    return nil, "multiline cannot be combined with multiline_start or multiline_continue: remove one of them",
      "multiline"
  end
  if names[1] then return rules_from_presets(names) end
  return next(regexes) and rules_from_patterns(regexes.multiline_start, regexes.multiline_continue) or nil
end

return M
