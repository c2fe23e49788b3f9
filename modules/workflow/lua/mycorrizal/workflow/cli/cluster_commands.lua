-- `mycorrizal workflow apply|list|export`: manages a cluster's workflows through its control plane (--control URL) or a
-- local node. The commands are the same as in pulse, for CI jobs that have only a token.

local command <const> = require "mycorrizal.command"
local control_plane_client <const> = require "mycorrizal.workflow.cli.control_plane_client"
local loop <const> = require "mycorrizal.io.loop"
local pulse_print <const> = require "pulse.print"
local text <const> = require "mycorrizal.text"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

local EXIT_OK <const>, EXIT_MISSING <const>, EXIT_FAILED <const> = 0, 1, 2
local FORWARDED_FLAGS <const> = { "dry-run", "prune", "note", "json" }
local LIST_COLUMNS <const> = { "name", "state", "node", "records", "written", "failed", "message" }

local function print_error(message, code)
  io.stderr:write("mycorrizal: ", text.printable(message), code and (" (%s)\n"):format(code) or "\n")
  return EXIT_FAILED
end

-- Returns the first line of a token file. The default file is the one that $PULSE_TOKEN names.
local function read_token(path)
  if (path or os.getenv "PULSE_TOKEN" or "") == "" then
    return nil, "--token-file FILE is missing: specify a file that contains a user's token", "EINVAL"
  end
  local token <const>, message = text_file.read_token(path)
  if not token then return nil, message, "EINVAL" end
  return token
end

local function connect_client(options)
  if options.control then
    local token, message, code = read_token(options.token_file)
    if not token then return nil, message, code end
    return control_plane_client.connect(options.control, token, options.control_ca)
  end
  local client <const> = require "pulse.client"
  local has_token, message = client.use_token(options.token_file)
  local address
  if has_token then address, message = client.find_address(options.connect) end
  if not address then return nil, message .. "; or specify a control plane with --control URL", "EINVAL" end
  return client.connect(address)
end

local function run_command(name, path, options)
  local definition = assert(command.find(name))
  local client, message, code = connect_client(options)
  if not client then return nil, message, code end
  local flags = {}
  for _, flag in ipairs(FORWARDED_FLAGS) do
    local value = definition.flags[flag] and options[flag:gsub("-", "_")]
    flags[flag] = value == "true" or value or nil
  end
  local result
  if client.is_remote and name == "workflow list" then
    local reply
    reply, message, code = client:request { op = "command", name = name, args = {}, flags = {} }
    result = reply and reply.result
    if result then result.columns = LIST_COLUMNS end
  else
    local function print_note(line) io.stderr:write(text.printable(line), "\n") end
    local context <const> = { client = client, now_ms = loop.now_ms, note = print_note }
    result, message, code = definition.client(context, { path = path }, flags)
  end
  client:close()
  return result, message, code
end

local function make_entry_point(name)
  return function(path, options)
    local result, message, code = run_command(name, path, options)
    if not result then return print_error(message, code) end
    if result.missing then
      print_error(result.missing)
      return EXIT_MISSING
    end
    io.stdout:write(pulse_print.result(result, options.json ~= nil))
    return EXIT_OK
  end
end

for _, verb in ipairs { "apply", "list", "export" } do M[verb] = make_entry_point("workflow " .. verb) end

return M
