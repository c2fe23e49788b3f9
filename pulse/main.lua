-- pulse: a REPL on a live node, and one-shot commands. See pulse(1).

local client <const> = require "pulse.client"
local command <const> = require "pulse.command"
local completion <const> = require "pulse.completion"
local help <const> = require "pulse.help"
local line <const> = require "mycorrizal.command.parse_arguments"
local page <const> = require "pulse.pager"
local paint <const> = require "pulse.colors"
local paths <const> = require "mycorrizal.io.path"
local repl <const> = require "pulse.repl"
local scripts <const> = require "pulse.script"
local tty <const> = require "mycorrizal.io.tty"

local GLOBAL <const> = {
  connect = "--connect requires HOST:PORT or the path of a socket", token = "--token requires the path of a token file",
  color = "--color requires always, never or auto",
}

local OPTIONS <const> = {
  "--help", "--version", "--completion", "--connect", "--token", "--color", "--no-pager", "--json", "--interactive",
  "-e",
}

-- These options may stand anywhere before `--`; the rest is left as it is.
local function take_global(words)
  local rest, given, at, plain = {}, {}, 1, false
  while words[at] do
    local name, value = words[at]:match("^%-%-(%a+)=(.*)$")
    name = name or words[at]:match("^%-%-(%a+)$")
    plain = plain or words[at] == "--"
    if not plain and words[at] == "--no-pager" then
      page.refuse()
    elseif not plain and GLOBAL[name] then
      if not value then at = at + 1 end
      value = value or words[at]
      if not value then return nil, command.wrong("", GLOBAL[name]) end
      given[name] = value
    else
      rest[#rest + 1] = words[at]
    end
    at = at + 1
  end
  return rest, given
end

local function with_node(address, on_failure, run, ...)
  local found, message = client.find_address(address)
  local connected, code
  if found then connected, message, code = client.connect(found) end
  if not connected then
    on_failure(message, code or "ENOTCONN")
    return command.NO_NODE
  end
  local status = run(connected, ...)
  connected:close()
  return status
end

local function complain(message)
  io.stderr:write("pulse: ", message, "\n")
end

-- ── Lua ──

local function is_script(word)
  return word == "-" or not word:match("^%-") and (word:match("%.lua$") or paths.normalize(word):find("/", 1, true))
end

-- Removes --json from the words before `--`, and `--` itself. The code after -e is never an option.
local function take_json(words)
  local rest, as_json, plain = {}, false, false
  for i, word in ipairs(words) do
    local is_option = not plain and words[i - 1] ~= "-e"
    if is_option and word == "--json" then
      as_json = true
    elseif is_option and word == "--" then
      plain = true
    else
      rest[#rest + 1] = word
    end
  end
  return rest, as_json
end

local function run_lua(address, words, as_json)
  local function on_failure(message, code)
    if as_json then repl.fail({ message = message, code = code }, true) else complain(message) end
  end
  local first = words[1]
  if first == "-i" or first == "--interactive" or not first and tty.is_terminal(0) then
    if words[2] then return command.wrong("", first .. " takes no arguments") end
    return with_node(address, on_failure, repl.run, as_json)
  end
  if first == "-e" then
    if #words ~= 2 then return command.wrong("", "-e requires exactly one argument with Lua code") end
    return with_node(address, on_failure, scripts.run, { code = words[2] }, as_json)
  end
  local script, message = scripts.read(first or "-", { table.unpack(words, 2) })
  if script then return with_node(address, on_failure, scripts.run, script, as_json) end
  on_failure(message, "EINVAL")
  return command.FAILED
end

local function is_lua(first)
  return not first or first == "-e" or first == "-i" or first == "--interactive" or is_script(first)
end

-- ── Commands ──

-- What may come next; without a node, or before its user said who they are, that is commands only.
local function complete(words)
  local _, given = take_global({ table.unpack(words, 1, #words - 1) })
  given = type(given) == "table" and given or {}
  client.use_token(given.token)
  local address = client.find_address(given.connect)
  local connected = address and client.connect(address) or nil
  completion.write(words, connected)
  if connected then connected:close() end
  return command.DONE
end

local function print_completion(shell)
  local script, message = completion.script(shell)
  if not script then return command.wrong("", message) end
  page.write_plain(script)
  return command.DONE
end

local function main(...)
  if ... == "--complete" then return complete({ select(2, ...) }) end
  local words, given = take_global({ ... })
  if not words then return given end
  local readable, message = client.use_token(given.token)
  if readable and given.color then readable, message = paint.choose(given.color) end
  if not readable then return command.wrong("", message) end
  local address = given.connect
  local first = words[1]
  local lua_words, as_json = take_json(words)
  if is_lua(lua_words[1]) then return run_lua(address, lua_words, as_json) end
  if first == "--help" or first == "-h" then
    page.write(help.overview())
    return command.DONE
  end
  if first == "--version" then
    page.write_plain("pulse " .. require("mycorrizal.core").version() .. "\n")
    return command.DONE
  end
  if first == "--completion" then return print_completion(words[2]) end
  if first == "--json" then return command.wrong("", "--json must follow the command") end
  if first:match("^%-") then
    return command.wrong("", line.unknown_name_error("option", first, OPTIONS))
  end
  local parsed, status = command.parse(words)
  if not parsed then return status end
  if parsed.definition.alone then return command.run(nil, parsed) end
  local function on_failure(reason, code)
    if parsed.flags.json then command.report(reason, code, true) else complain(reason) end
  end
  return with_node(address, on_failure, command.run, parsed)
end

return main(...)
