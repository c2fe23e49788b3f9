-- Manages the daemon as a Windows service. Its files are in one directory, which only the service's account,
-- administrators and the system can access.

local core <const> = require "mycorrizal.core"
local path <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local setup <const> = require "mycorrizal.daemon.cli.service_setup"

local SERVICE_NAME <const> = setup.SERVICE_NAME
local DISPLAY_NAME <const> = "Mycorrizal workflow daemon"
local ACCOUNT <const> = [[NT SERVICE\]] .. SERVICE_NAME

---@class myco.daemon.windows_layout: myco.daemon.service_layout
---@field directory string
---@field log string

---@param user string?
---@return myco.daemon.windows_layout
local function service_layout(user)
  if user then setup.raise_error("--user is not supported on Windows: the service runs as %s", ACCOUNT) end
  local directory <const> = path.join(path.normalize(os.getenv "ProgramData" or "C:/ProgramData"), SERVICE_NAME)
  return {
    directory = directory, config = directory .. "/daemon.lua", data = directory .. "/data",
    log = directory .. "/service.log", restart = "powershell Restart-Service " .. SERVICE_NAME,
    example_logs = "C:/shop/logs/*.jsonl",
  }
end

-- A path cannot contain a quote. Without quotes, Windows would try C:\Program.exe for a program in C:\Program Files.
local function command_line(layout)
  return ('"%s" --service "%s" daemon --config "%s"')
    :format(path.native(platform.program_path()), layout.log, layout.config)
end

local function check(ok, message)
  if ok then return end
  local is_denied <const> = message:find("(error 5)", 1, true)
  setup.raise_error("%s%s", message, is_denied and ". Run the command as an administrator" or "")
end

local function describe(layout)
  return ("# The service %s, which runs as %s\n%s\n"):format(SERVICE_NAME, ACCOUNT, command_line(layout))
end

local function install(layout, config)
  check(core.create_service_directory(SERVICE_NAME, layout.directory))
  check(core.install_service(SERVICE_NAME, DISPLAY_NAME, command_line(layout)))
  setup.write_atomically(layout.config, config, 384) -- It inherits the directory's permissions.
  local is_running <const>, message <const> = core.start_service(SERVICE_NAME)
  if not is_running then
    setup.raise_error("%s. See %s, and check that %s can read the program's directory", message, layout.log, ACCOUNT)
  end
  print(("the daemon is running. Define the connections that its workflows may use in %s"):format(layout.config))
end

local function uninstall(layout)
  check(core.remove_service(SERVICE_NAME))
  return ("the log file %s"):format(layout.log)
end

---@type myco.daemon.service_manager
return { layout = service_layout, describe = describe, install = install, uninstall = uninstall }
