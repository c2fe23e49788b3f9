-- The conversation: lines are typed, evaluated on the node, and their results shown.

local command <const> = require "pulse.command"
local completion <const> = require "pulse.completion"
local definitions <const> = require "mycorrizal.command"
local history <const> = require "pulse.repl_history"
local json <const> = require "mycorrizal.json"
local line <const> = require "pulse.line"
local output <const> = require "pulse.print"
local page <const> = require "pulse.pager"
local paint <const> = require "pulse.colors"
local reconnect <const> = require "pulse.repl_reconnect"
local targets <const> = require "pulse.node_targets"
local task <const> = require "mycorrizal.task"
local tty <const> = require "mycorrizal.io.tty"

local M <const> = {}

local EVAL_LIMIT_S <const> = 300
local SHOWN_MAX <const> = 200

-- ── Evaluation ──

-- Returns whether a line continues a chain of method calls, like `:get("k")`, rather than naming a command.
local function is_method_call(code) return code:find("^%s*:[%a_][%w_]*%s*[({]") ~= nil end

local function is_command(code) return code:find("^%s*:%a") ~= nil and not is_method_call(code) end

--- Whether more lines are needed: Lua's parser met the end of the text.
---@param code string
---@return boolean
function M.is_incomplete(code)
  if is_command(code) then return false end
  code = select(2, targets.split(code)) or code
  local expression, reason = load("return " .. code)
  if expression then return false end
  local chunk, message = load(code)
  return not chunk and (message:match("near <eof>$") or reason:match("near <eof>$")) ~= nil
end

--- Returns whether the text is a Lua expression or chunk.
---@param code string
---@return boolean
function M.is_lua(code)
  return (load("return " .. code, "=pulse", "t") or load(code, "=pulse", "t")) ~= nil
end

-- `help`, `help lock` and `help mycel.carts:put` stand for calls of help().
local function expand_help(code)
  if code:match("^%s*help%s*$") then return "help()" end
  local topic = code:match("^%s*help +([%a_][%w_.: -]*)%s*$")
  if not topic then return code end
  topic = topic:gsub(" +$", "")
  return topic:find("[.:]") and ("help(%s)"):format((topic:gsub(":", "."))) or ("help %q"):format(topic)
end

--- Returns whether the REPL would accept this input without a syntax error.
---@param input string
---@return boolean
function M.is_valid(input)
  return is_command(input) or M.is_lua(expand_help(select(2, targets.split(input)) or input))
end

--- Reports a failed evaluation on stderr, and with `as_json` also on stdout.
---@param failure { message: string, code: string, traceback: string? }
---@param as_json boolean?
---@param script pulse.script? The code that failed.
---@return false
function M.fail(failure, as_json, script)
  local message, code = failure.message, failure.code
  if as_json then io.stdout:write(json.encode({ error = message, code = code }), "\n") end
  io.stdout:flush()
  io.stderr:write(paint.failure(code == "ELUA" and message or ("%s (%s)"):format(message, code),
    script and script.code, failure.traceback, script and script.name))
  return false
end

local LEAVING <const> = { quit = true, q = true, bye = true, logout = true }

-- Words that people type, and that are no variables here.
local function hint_at_command(code)
  local word = code:match("^%s*(%a+)%s*$")
  if LEAVING[word] then return "to leave pulse, type exit or press Ctrl-D" end
  return word and definitions.find(word) and ("to run a pulse command in the REPL, start it with a colon: type :%s")
    :format(word)
end

local function write_results(to, reply, code)
  page.write((reply.page and paint.help or paint.value)(output.shown(reply.text)) .. "\n")
  local hint = reply.hint or reply.text == "nil" and hint_at_command(code)
  if reply.shortened then
    hint = to.conversing and "the result was shortened; the variable _ holds the whole value"
      or "the result was shortened; pass --json to print the whole value"
  end
  if hint then io.stderr:write(hint, "\n") end
end

--- Runs one chunk of Lua on the connected node, and writes its output and results. Returns false if it raised an error
--- or returned `nil, message`.
---@param to pulse.targets
---@param script pulse.script
---@param as_json boolean?
---@return boolean
function M.run_chunk(to, script, as_json)
  local request = {
    code = expand_help(script.code), name = script.name, arguments = script.arguments, limit = EVAL_LIMIT_S,
    structured = as_json,
  }
  local reply, message, code, traceback = to:send_eval(to.client, request, function(part)
    if not part.out then return end
    if as_json then io.stderr:write(output.shown(part.out)) else page.write_plain(output.shown(part.out)) end
  end)
  if code == "ENOTCONN" then message = message .. "; the code may have run partly or completely" end
  if not reply then return M.fail({ message = message, code = code, traceback = traceback }, as_json, script) end
  if reply.failure and (as_json or not to.conversing) then
    if reply.hint then io.stderr:write(reply.hint, "\n") end
    return M.fail(reply.failure, as_json)
  end
  if as_json then
    page.write_plain(paint.value(json.encode(targets.first_result(reply))) .. "\n")
  elseif reply.count > 0 then
    write_results(to, reply, script.code)
  end
  return not reply.failure
end

local function evaluate_there(to, who, code, as_json)
  local members, message, failure = to:find(who)
  if not members then return M.fail({ message = message, code = failure }, as_json) end
  local answers = to:evaluate(members, code, EVAL_LIMIT_S, as_json)
  page.write_plain(as_json and targets.json(answers) .. "\n" or output.shown(targets.text(answers)))
  for _, answer in ipairs(answers) do
    if answer.failed then return false end
  end
  return true
end

-- ── Commands: `:hyphae --json`, as `pulse hyphae --json` ──

local function split_words(text)
  local words, at = {}, 1
  while text:find("%S", at) do
    at = text:find("%S", at)
    local word = ""
    while at <= #text and not text:match("^%s", at) do
      local quoted = text:match("^'([^']*)'", at) or text:match('^"([^"]*)"', at)
      local piece = quoted or text:match("^[^%s'\"]+", at) or text:sub(at, at)
      word, at = word .. piece, at + #piece + (quoted and 2 or 0)
    end
    words[#words + 1] = word
  end
  return words
end

local function run_command(client, text)
  local parsed, status = command.parse(split_words(text))
  return (parsed and command.run(client, parsed) or status) == command.DONE
end

--- Evaluates, and writes what it printed and its results. False when it failed anywhere.
---@param to pulse.targets
---@param code string with "@all" or other nodes in front, or without
---@param as_json boolean? the first result, or those of each node by its name
---@return boolean
function M.evaluate(to, code, as_json)
  if is_command(code) then return run_command(to.client, code:match(":(.*)")) end
  local who, rest = targets.split(code)
  if who then return evaluate_there(to, who, rest, as_json) end
  return M.run_chunk(to, { code = code }, as_json)
end

--- Who answers, in one line.
---@param client pulse.client
---@return table? hello
---@return string banner or a message
function M.greet(client)
  local hello, message = client:request({ op = "hello" })
  if not hello then return nil, message end
  local version = hello.version:match("^%d+%.%d+") or hello.version
  local leader = hello.leader ~= "" and hello.leader or "none yet"
  local nodes = hello.nodes == 1 and "1 node" or ("%d nodes"):format(hello.nodes)
  local banner = "pulse v%s · %s/%s · %s · Raft leader: %s\nType help() for help, or press Ctrl-D to exit."
  return hello, banner:format(version, hello.cluster, hello.name, nodes, leader)
end

-- ── Without a terminal: lines of a file or a pipe ──

--- Joins lines into complete inputs, until the lines end or one input is `exit`.
---@param next_line fun(): string?
---@return fun(): string?
function M.inputs(next_line)
  return function()
    local code
    for text in next_line do
      code = code and code .. "\n" .. text or text:match("%S") and text
      if code and not M.is_incomplete(code) then break end
    end
    if code and not code:match("^%s*exit%s*$") then return code end
  end
end

local function run_lines(to, as_json)
  local ok = true
  for code in M.inputs(io.stdin:lines()) do
    ok = M.evaluate(to, code, as_json) and ok
    if to.client.ended then return command.NO_NODE end
  end
  return ok and command.DONE or command.FAILED
end

-- ── Typing ──

local function common_prefix(names)
  local prefix = names[1] or ""
  for _, name in ipairs(names) do
    while name:sub(1, #prefix) ~= prefix do prefix = prefix:sub(1, -2) end
  end
  return prefix
end

local function show_names(names)
  local shown = table.move(names, 1, math.min(#names, SHOWN_MAX), 1, {})
  if #names > SHOWN_MAX then shown[#shown + 1] = ("… and %d more"):format(#names - SHOWN_MAX) end
  io.stdout:write("\n", table.concat(shown, "  "), "\n")
  io.stdout:flush()
end

-- Names that continue the text, and where they start in it: of commands, of nodes, or of what the node evaluates.
local function find_names(client, before)
  local asked, nodes = before:match("^%s*:(.*)$"), before:match("^%s*@([%w_.,:-]*)$")
  local found
  if asked then
    local words = split_words(asked)
    if asked:match("%s$") or not words[1] then words[#words + 1] = "" end
    found = completion.candidates(words, client)
    asked = words[#words]
  elseif nodes then
    asked = nodes:match("([^,:]*)$")
    found = completion.names(client, nodes:match("leader:") and "elections" or "members")
    if asked == nodes then found = table.move({ { "all" }, { "leader" } }, 1, 2, #found + 1, found) end
  else
    local reply = client:request({ op = "complete", text = before, limit = 5 })
    return reply and reply.names or {}, reply and reply.start
  end
  local names = {}
  for _, candidate in ipairs(found == "files" and {} or found) do
    if candidate[1]:sub(1, #asked) == asked then names[#names + 1] = candidate[1] end
  end
  table.sort(names)
  return names, #before - #asked + 1
end

-- Tab: what all names have in common is inserted; when that is nothing, they are shown.
local function complete(client)
  local text, point = line.buffer()
  local before = text:sub(1, point)
  if before:match("^%s*$") then return line.insert("  ") end
  local names, start = find_names(client, before)
  local now, now_point = line.buffer()
  if now ~= text or now_point ~= point or #names == 0 then return end
  local rest = common_prefix(names):sub(#before - start + 2)
  if rest ~= "" then return line.insert(rest) end
  if #names > 1 then
    show_names(names)
    line.redisplay()
  end
end

-- What happens next: "input", or "interrupt" (Ctrl-C).
local function next_event(state)
  local stop
  local event = task.await(function(callback)
    state.interrupt = function() callback("interrupt") end
    stop = (line.watch_input or tty.watch_input)(function() callback("input") end)
    return true
  end)
  state.interrupt = nil
  stop()
  return event
end

-- Inserts the next line of the pasted text. Returns the edited line if a line break follows.
local function take_pasted(state)
  local text = table.remove(state.pasted, 1)
  if not text then return nil end
  line.insert(text)
  return state.pasted[1] and select(2, line.enter())
end

-- Splits pasted text at its line breaks. As in Lua, CR LF and LF CR are one line break.
local function split_pasted(text)
  local lines, at = {}, 1
  repeat
    local content, ending = text:match("^([^\r\n]*)([\r\n]?[\r\n]?)", at)
    lines[#lines + 1] = content
    at = at + #content + ((ending == "\r\n" or ending == "\n\r") and 2 or 1)
  until ending == ""
  return lines
end

-- One line, with Tab on the way; false at Ctrl-C, nil at Ctrl-D.
local function read_line(state, prompt)
  local parts = {}
  line.start(prompt)
  while true do
    local pasted = take_pasted(state)
    if pasted then return pasted end
    local event, text, is_last = next_event(state), nil, nil
    if event == "input" then event, text, is_last = line.read() end
    if event == "interrupt" then
      line.stop()
      io.stdout:write("^C\n")
      return false
    end
    if event == "paste" then parts[#parts + 1] = text end
    if is_last then state.pasted, parts = split_pasted(table.concat(parts)), {} end
    if event == "line" then return text end
    if event == "end" then return nil end
    if event == "tab" then complete(state.targets.client) end
  end
end

-- Lines until they make a whole; "" when that was given up.
local function read_chunk(state, name)
  local prompt = name .. "> "
  local code = read_line(state, prompt)
  while code and code:match("%S") and (M.is_incomplete(code) or is_method_call(state.pasted[1] or "")) do
    local more = read_line(state, (" "):rep(#prompt - 3) .. ".. ")
    if not more then return "" end
    code = code .. "\n" .. more
  end
  if code == false then return "" end
  return code
end

-- Ctrl-C cancels the attempt. The next input starts another one.
local function ensure_connected(state)
  if not state.targets.client.ended then return true end
  local attempt = task.spawn(reconnect.restore_connection, state.targets, state.node)
  state.interrupt = function() attempt:cancel() end
  local connected = attempt:join()
  state.interrupt = nil
  return connected
end

local function converse(state, as_json)
  local inputs = history.open()
  while true do
    local code = read_chunk(state, state.node.name)
    if not code or code:match("^%s*exit%s*$") then break end
    if code:match("%S") then
      inputs:add(code)
      if ensure_connected(state) then
        M.evaluate(state.targets, code, as_json)
      else
        io.stderr:write("the code that you entered was not run\n")
      end
    end
  end
  io.stdout:write("\n")
  return 0
end

--- Runs the conversation; its exit status.
---@param client pulse.client
---@param as_json boolean?
---@return integer status
function M.run(client, as_json)
  local to = targets.new(client)
  to.conversing = true -- what it keeps in variables ends with it; what `pulse -e` makes stays
  if not tty.is_terminal(0) then return run_lines(to, as_json) end
  local hello, banner = M.greet(client)
  if not hello then
    io.stderr:write("pulse: ", banner, "\n")
    return 3
  end
  print(banner)
  local state = { node = hello, targets = to, pasted = {} }
  local stop = tty.watch_interrupt(function()
    state.pasted = {}
    if state.interrupt then state.interrupt() else to:cancel() end
  end)
  local status = converse(state, as_json)
  to.client:close()
  stop()
  line.stop()
  return status
end

return M
