-- One-shot commands: words of a command line in, output and an exit status out.

local declare <const> = require "mycorrizal.node.apply_config"
local filter <const> = require "pulse.message_filter"
local help <const> = require "pulse.help"
local line <const> = require "mycorrizal.command.parse_arguments"
local output <const> = require "pulse.print"
local files <const> = require "mycorrizal.io.directory"
local loop <const> = require "mycorrizal.io.loop"
local json <const> = require "mycorrizal.json"
local line_editor <const> = require "pulse.line"
local page <const> = require "pulse.pager"
local paint <const> = require "pulse.colors"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local text_file <const> = require "mycorrizal.io.text_file"
local texts <const> = require "mycorrizal.text"
local tty <const> = require "mycorrizal.io.tty"

local M <const> = {}

M.DONE, M.MISSING, M.FAILED, M.NO_NODE, M.USAGE = 0, 1, 2, 3, 2

local function complain(message)
  io.stderr:write("pulse: ", paint.failure(message))
end

--- Reports a failure on stderr, as text or as one line of JSON.
---@param message string
---@param code string
---@param as_json boolean?
function M.report(message, code, as_json)
  if not as_json then return complain(("%s (%s)"):format(message, code)) end
  io.stderr:write(json.encode({ error = message, code = code }), "\n")
end

--- Says what is wrong with the line of a command ("": of pulse), and how to get help.
---@param name string
---@param message string
---@return integer status
function M.wrong(name, message)
  local about = name == "" and "pulse" or "pulse " .. name
  io.stderr:write(about, ": ", paint.failure(("%s (see %s --help)"):format(message, about)))
  return M.USAGE
end

local function read_content(path)
  if path == "-" then return io.stdin:read("a") end
  local file, message = io.open(path, "rb")
  if not file then return nil, message end
  local content = file:read("a")
  file:close()
  if not content then return nil, path .. ": cannot read the file" end
  return content
end

function M.read_text(path)
  local content <const>, message = read_content(path)
  if not content then return nil, message end
  return text_file.decode(content, path == "-" and "standard input" or path)
end

--- Puts what files hold in the place of their paths. Those that are arguments are policies.
local function read_files(definition, args, flags)
  for _, argument in ipairs(definition.args) do
    local path = argument.file and args[argument[1]]
    if path then
      local content, message = declare.built_in_policy(path)
      if not content then content, message = M.read_text(path) end
      if not content then return nil, message end
      args[argument[1]] = (paths.name(path):match("(.+)%.lua$") or paths.name(path)) .. "\n" .. content
    end
    path = argument.definition and args[argument[1]]
    if path and files.exists(path) and not files.list(path) then
      local content, message = M.read_text(path)
      if not content then return nil, message end
      args[argument[1]] = ("%s\n%s"):format(paths.name(path), content)
    end
  end
  for name, flag in pairs(definition.flags or {}) do
    if flag.stdin and flags[name] then
      if flags[flag.stdin] then return nil, ("--%s and --%s cannot be combined"):format(name, flag.stdin) end
      flags[flag.stdin], flags[name] = (read_content "-" or ""):gsub("\r?\n$", ""), nil
    elseif flag.lines and flags[name] then
      local content, message = M.read_text(flags[name])
      if not content then return nil, message end
      flags[name] = content
    elseif flag.file and flags[name] then
      local content, message = read_content(flags[name])
      if not content then return nil, message end
      if args[flag.file] then return nil, ("--%s and %s cannot be combined"):format(name, flag.file:upper()) end
      args[flag.file], flags[name] = content, nil
    end
  end
  return true
end

-- `cron --help`, `put --help` and `help put`: the words that are asked about.
local function asked_about(words)
  if words[1] == "help" then return table.move(words, 2, #words, 1, {}) end
  for i, word in ipairs(words) do
    if word == "--" then return nil end
    if i > 1 and (word == "--help" or word == "-h") then return table.move(words, 1, i - 1, 1, {}) end
  end
end

local function explain(words)
  local text, message, group = help.for_command(words)
  if not text then return M.wrong(group or "", message) end
  page.write(text)
  return M.DONE
end

--- Finds and parses a command; nil and the exit status when there is nothing to run.
---@param words string[]
---@return table? parsed {definition, args, flags}
---@return integer? status
function M.parse(words)
  local about = asked_about(words)
  if about then return nil, explain(about) end
  local definition, first, group = line.find_command(words)
  if not definition then return nil, M.wrong(group or "", first) end
  local args, flags = line.parse(definition, words, first)
  if not args then return nil, M.wrong(definition.name, flags) end
  local ok, message = read_files(definition, args, flags)
  if ok and definition.prepare then ok, message = definition.prepare(args) end
  if not ok then
    complain(message)
    return nil, M.FAILED
  end
  return { definition = definition, args = args, flags = flags }
end

local write <const> = page.write_plain

-- A note is for people; what else such an item has, for programs.
local function on_item(item, as_json)
  if item.ready then
    io.stderr:write(item.watching and "watching " or "subscribed to ", item.ready, "\n")
    return
  end
  if item.note then
    io.stderr:write(texts.printable(item.note), "\n")
    item.note = nil
    if not as_json or next(item) == nil then return end
  end
  write(output.shown(output.item(item, as_json)))
end

-- nil: what is written is no terminal's to show.
local function terminal_width() return tty.is_terminal(1) and line_editor.size() or nil end

-- Who runs it may do what it does.
local function run_alone(parsed)
  return parsed.definition.run({ may = function() return true end }, parsed.args, parsed.flags)
end

local function ask(client, parsed)
  local definition, as_json = parsed.definition, parsed.flags.json
  if not client then return run_alone(parsed) end
  if definition.client then
    return definition.client({
      client = client, now_ms = loop.now_ms, width = terminal_width(),
      note = function(text) io.stderr:write(texts.printable(text), "\n") end,
      show = function(item, text) write(output.shown(as_json and json.encode(item) or text) .. "\n") end,
      emit = function(item) on_item(item, as_json) end,
    }, parsed.args, parsed.flags)
  end
  local request = {
    op = "command", name = definition.name, args = parsed.args, flags = parsed.flags, limit = definition.limit or 60,
    account = files.account(), confirms = true,
  }
  local reply, message, code
  if parsed.flags.where then
    reply, message, code = filter.request(client, request, function(item) on_item(item, as_json) end)
  else
    reply, message, code = client:request(request, function(part)
      if part.item then on_item(part.item, as_json) end
    end)
  end
  if not reply then return nil, message, code end
  return reply.result
end

-- What only its reader shall know goes into no file that others may read.
local function keep_secret(definition, value)
  if not (definition.secret and value and value[definition.secret]) then return true end
  local done, message = platform.make_private(1)
  return done, ("the %s was not written, because the output file could not be made private to your user: %s"):format(
    definition.secret, message)
end

-- What a command does only with --yes, it does for who says so here, too.
local function is_meant(parsed, message)
  local needs = (parsed.definition.flags or {}).yes and not parsed.flags.yes
    and (message:match "^(.*)%. Pass %-%-yes to confirm$" or message:match "^(.*)%. If so: %-%-yes$") -- older nodes
  return needs and tty.is_terminal(0) and tty.is_terminal(2) and tty.confirm(texts.printable(needs) .. ". Continue?")
end

local function warn(warning) io.stderr:write("pulse: warning: ", texts.printable(warning), "\n") end

-- Runs the command's preview, and shows its warning. On a terminal, returns false unless the user confirms.
local function is_preview_accepted(client, parsed)
  local name <const> = not parsed.flags.yes and parsed.definition.preview(parsed.args)
  parsed.flags.yes = nil -- Older nodes do not know this flag.
  if not name then return true end
  local preview <const> = ask(client, { definition = { name = name }, args = parsed.args, flags = {} })
  if not (preview and preview.warning) then return true end -- After a failure, the command reports the error itself.
  warn(preview.warning)
  return not (tty.is_terminal(0) and tty.is_terminal(2)) or tty.confirm("Continue?")
end

--- Runs it on the node, or here.
---@param client pulse.client? nil: the command needs none
---@param parsed table
---@return integer status
function M.run(client, parsed)
  if parsed.definition.preview and not is_preview_accepted(client, parsed) then return M.FAILED end
  local result, message, code = ask(client, parsed)
  if not result and is_meant(parsed, message) then
    parsed.flags.yes = true
    result, message, code = ask(client, parsed)
  end
  if not result then
    M.report(message, code, parsed.flags.json)
    return code == "ENOTCONN" and M.NO_NODE or M.FAILED
  end
  if result.missing then
    complain(result.missing)
    return M.MISSING
  end
  if result.status and not result.value then return result.status end
  local private, reason = keep_secret(parsed.definition, result.value)
  if not private then
    complain(reason)
    return M.FAILED
  end
  local text = output.result(result, parsed.flags.json, terminal_width())
  if result.bytes and not parsed.flags.json and tty.is_terminal(1) and text:sub(-1) ~= "\n" then
    text = text .. "\n"
  end
  if result.bytes then
    text = output.shown(text)
  else
    text = (result.columns and not parsed.flags.json and paint.columns or paint.value)(texts.printable(text))
  end
  page.write(text)
  if result.warning then warn(result.warning) end
  return result.status or M.DONE
end

return M
