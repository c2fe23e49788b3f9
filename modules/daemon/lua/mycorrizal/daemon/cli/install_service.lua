-- Implements `mycorrizal daemon install` and `uninstall`, which manage a daemon as a service of systemd or Windows.
-- modules/daemon/cli/daemon.c has already validated the arguments.

local client <const> = require "pulse.client"
local directory <const> = require "mycorrizal.io.directory"
local http <const> = require "mycorrizal.io.http"
local platform <const> = require "mycorrizal.io.platform"
local setup <const> = require "mycorrizal.daemon.cli.service_setup"
local uv <const> = require "luv"

local EXIT_OK <const>, EXIT_FAILED <const>, EXIT_USAGE <const> = 0, 1, 2
local raise_error <const> = setup.raise_error

local CONFIG_TEMPLATE <const> = [[
-- Configuration of the Mycorrizal daemon on this machine. The connections below determine what the control plane's
-- workflows may access. After editing this file, check it and restart the service:
--
--     mycorrizal check %s
--     %s

return {
  name = %q,
  control = { %s },%s
  token = %q, -- invitation token; needed only to join
  data = %q,

  connections = {
    -- logs = { "file", path = %q },
    -- shop = { "postgres", host = "127.0.0.1", database = "shop", user = "mycorrizal", password_file = "…" },
  },
}
]]

---@return myco.daemon.service_manager
local function service_manager()
  if platform.is_windows then return (require "mycorrizal.daemon.cli.windows_service") end
  if platform.name ~= "linux" then
    raise_error "this command requires systemd or Windows. On macOS, run `mycorrizal daemon` from a launchd job"
  end
  return (require "mycorrizal.daemon.cli.systemd_service")
end

local function render_config(layout, options)
  local urls = {}
  for url in options.control:gmatch "[^,]+" do
    local address, message = http.parse_url(url)
    if not address then raise_error("--control: %s", message) end
    urls[#urls + 1] = ("%q"):format(url)
  end
  local ca_line = options.control_ca and ("\n  control_ca = %q,"):format(assert(uv.fs_realpath(options.control_ca)))
  return CONFIG_TEMPLATE:format(layout.config, layout.restart, options.name or uv.os_gethostname(),
    table.concat(urls, ", "), ca_line or "", options.token, layout.data, layout.example_logs)
end

local function install_service(options)
  local manager = service_manager()
  local layout = manager.layout(options.user)
  if options.token == "-" then options.token = (io.read "l" or ""):gsub("\r$", "") end
  if options.control_ca and not directory.exists(options.control_ca) then
    raise_error("--control-ca: the file %s does not exist", options.control_ca)
  end
  local config = render_config(layout, options)
  if options.print then
    io.write(manager.describe(layout), "\n-- ", layout.config, "\n", config)
    return
  end
  if directory.exists(layout.config) then
    raise_error("%s already exists: edit it, or move it away and install again", layout.config)
  end
  manager.install(layout, config)
end

-- Lists what the daemon's workflows have created in other systems. Returns nil if the daemon is not running.
local function list_external_resources(layout)
  local admin_client = client.connect(layout.data .. "/pulse.sock")
  if not admin_client then return nil end
  local resources = { name = admin_client:request({ op = "hello" }).name }
  local reply = admin_client:request { op = "command", name = "workflow list", args = {}, flags = {} }
  admin_client:close()
  for _, workflow in ipairs(reply and reply.result.value or {}) do
    for _, resource in ipairs(workflow.leaves or {}) do resources[#resources + 1] = ("%s (workflow %s)")
      :format(resource, workflow.name) end
  end
  return resources
end

local function uninstall_service()
  local manager = service_manager()
  local layout = manager.layout()
  local resources = list_external_resources(layout)
  local leftover = manager.uninstall(layout)
  print "the service was removed. The following items were not removed:"
  print(("  %s\n  %s\n    these hold the daemon's configuration, read positions and records: delete them when you no "
    .. "longer need them")
    :format(layout.config, layout.data))
  if leftover then print("  " .. leftover) end
  print(("  the daemon's registration in the control plane. To remove it, run: pulse daemon revoke %s")
    :format(resources and resources.name or "NAME"))
  for _, resource in ipairs(resources or {}) do print("  " .. resource) end
  if not resources then
    print("  anything that the daemon's workflows created elsewhere, such as replication slots (these cannot be "
      .. "listed, because the daemon was not running)")
  end
end

local function main(command, ...)
  local options = {}
  for _, argument in ipairs { ... } do
    local name, value = argument:match "^([%w_]+)=(.*)$"
    options[name] = value ~= "false" and value or nil
  end
  local ok, problem = pcall(command == "install" and install_service or uninstall_service, options)
  if ok then return EXIT_OK end
  if type(problem) ~= "table" then error(problem, 0) end
  io.stderr:write("mycorrizal: ", problem.message, "\n")
  return command == "install" and EXIT_USAGE or EXIT_FAILED
end

return main(...)
