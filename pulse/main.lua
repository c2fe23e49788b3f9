-- pulse: a REPL on a live node, and one-shot commands. See pulse.1.

local client <const> = require "pulse.client"
local command <const> = require "pulse.command"
local completion <const> = require "pulse.completion"
local help <const> = require "pulse.help"
local line <const> = require "mycorrizal.command.line"
local page <const> = require "pulse.page"
local paint <const> = require "pulse.paint"
local repl <const> = require "pulse.repl"
local targets <const> = require "pulse.targets"

local function usage_error(message)
  return nil, command.wrong("", message)
end

local GLOBAL <const> = {
  connect = "--connect requires HOST:PORT or the path of a socket", token = "--token requires the path of a token file",
  color = "--color requires always, never or auto",
}

local OPTIONS <const> = {
  "--help", "--version", "--completion", "--connect", "--token", "--color", "--no-pager", "-e",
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
      if not value then return usage_error(GLOBAL[name]) end
      given[name] = value
    else
      rest[#rest + 1] = words[at]
    end
    at = at + 1
  end
  return rest, given
end

local function with_node(address, run, ...)
  local found, message = client.find_address(address)
  local connected
  if found then connected, message = client.connect(found) end
  if not connected then
    io.stderr:write("pulse: ", message, "\n")
    return command.NO_NODE
  end
  local status = run(connected, ...)
  connected:close()
  return status
end

local function evaluate(connected, code, as_json)
  return repl.evaluate(targets.new(connected), code, as_json) and command.DONE or command.FAILED
end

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
  if not script then return select(2, usage_error(message)) end
  io.stdout:write(script)
  return command.DONE
end

local function main(...)
  if ... == "--complete" then return complete({ select(2, ...) }) end
  local words, given = take_global({ ... })
  if not words then return given end
  local readable, message = client.use_token(given.token)
  if readable and given.color then readable, message = paint.choose(given.color) end
  if not readable then return select(2, usage_error(message)) end
  local address = given.connect
  local first = words[1]
  if not first then return with_node(address, repl.run) end
  if first == "--help" or first == "-h" then
    page.write(help.overview())
    return command.DONE
  end
  if first == "--version" then
    print("pulse " .. require("mycorrizal.core").version())
    return command.DONE
  end
  if first == "--completion" then return print_completion(words[2]) end
  if first == "-e" then
    local as_json = words[3] == "--json"
    if not words[2] or words[as_json and 4 or 3] then
      return select(2, usage_error("-e requires exactly one argument with Lua code"))
    end
    return with_node(address, evaluate, words[2], as_json)
  end
  if first:match("^%-") then
    return select(2, usage_error(line.unknown("option", first, OPTIONS)))
  end
  local parsed, status = command.parse(words)
  if not parsed then return status end
  if parsed.definition.alone then return command.run(nil, parsed) end
  return with_node(address, command.run, parsed)
end

return main(...)
