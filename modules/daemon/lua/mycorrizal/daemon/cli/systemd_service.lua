-- Manages the daemon as a systemd service: a system service for root, and a user service for anyone else.

local directory <const> = require "mycorrizal.io.directory"
local library_files <const> = require "mycorrizal.library_files"
local process <const> = require "mycorrizal.io.process"
local setup <const> = require "mycorrizal.daemon.cli.service_setup"
local uv <const> = require "luv"

local SERVICE_NAME <const> = setup.SERVICE_NAME
local EXAMPLE_LOGS <const> = "/var/log/shop/*.jsonl"
local raise_error <const> = setup.raise_error

local USER_UNIT_TEMPLATE <const> = [[
[Unit]
Description=Mycorrizal workflow daemon
Documentation=man:mycorrizal(1)

[Service]
Type=notify
ExecStart=%s
ExecReload=%s
ExecReload=/bin/sh -c 'kill -HUP $MAINPID'
TimeoutStartSec=infinity
Restart=on-failure
RestartSec=2
TimeoutStopSec=60
KillMode=mixed
UMask=0077

[Install]
WantedBy=default.target
]]

---@class myco.daemon.systemd_layout: myco.daemon.service_layout
---@field unit string
---@field systemctl string[] the systemctl command, with --user for a user service
---@field user string? the account under which a system service runs

---@param user string?
---@return myco.daemon.systemd_layout
local function service_layout(user)
  if uv.getuid() == 0 then
    return {
      config = "/etc/mycorrizal/daemon.lua", unit = ("/etc/systemd/system/%s.service"):format(SERVICE_NAME),
      data = "/var/lib/" .. SERVICE_NAME, systemctl = { "systemctl" }, user = user or "mycorrizal",
      restart = "systemctl restart " .. SERVICE_NAME, example_logs = EXAMPLE_LOGS,
    }
  end
  if user then raise_error "--user requires root; other users can install a daemon only for themselves" end
  local home = assert(uv.os_homedir())
  local config = os.getenv "XDG_CONFIG_HOME" or home .. "/.config"
  return {
    config = config .. "/mycorrizal/daemon.lua", unit = ("%s/systemd/user/%s.service"):format(config, SERVICE_NAME),
    data = ("%s/%s"):format(os.getenv "XDG_STATE_HOME" or home .. "/.local/state", SERVICE_NAME),
    systemctl = { "systemctl", "--user" }, restart = "systemctl --user restart " .. SERVICE_NAME,
    example_logs = EXAMPLE_LOGS,
  }
end

local function read_file(path)
  local file <close> = io.open(path)
  return file and file:read "a"
end

local function run_command(argv)
  local child, message = process.spawn(argv)
  if not child then raise_error("cannot run %s: %s", argv[1], message) end
  local status = child:wait_end()
  return status == 0, (child.err .. child.out):match "^%s*(.-)%s*$"
end

local function run_or_fail(argv)
  local ok, output = run_command(argv)
  if not ok then raise_error("%s: %s", table.concat(argv, " "), output) end
end

local function systemctl_command(layout, ...)
  return table.move({ ... }, 1, select("#", ...), #layout.systemctl + 1, { table.unpack(layout.systemctl) })
end

-- Returns whether systemd runs. If not, as in a container or an image build, the service starts at the next boot.
local function is_systemd_running(layout)
  return directory.exists(layout.user and "/run/systemd/system" or ("/run/user/%d/systemd"):format(uv.getuid()))
end

local function render_unit(layout)
  local start_command = ("%s daemon --config %s"):format(assert(uv.exepath()), layout.config)
  local check_command = ("%s check --config %s"):format(assert(uv.exepath()), layout.config)
  if not layout.user then return USER_UNIT_TEMPLATE:format(start_command, check_command) end
  local share_directory = (library_files.installed() or "/usr/share/mycorrizal/lua"):match "^(.*)/lua$"
  local unit = read_file(share_directory .. "/service/mycorrizal.service")
  if not unit then raise_error("%s/service/mycorrizal.service is missing: reinstall Mycorrizal", share_directory) end
  local overrides = {
    Description = "Mycorrizal workflow daemon", ExecStart = start_command, User = layout.user, Group = layout.user,
    StateDirectory = SERVICE_NAME, WorkingDirectory = layout.data,
  }
  unit = unit:gsub("ExecReload=mycorrizal check[^\n]*", function() return "ExecReload=" .. check_command end)
  return (unit:gsub("(%u%a+)=([^\n]*)", function(name, value) return name .. "=" .. (overrides[name] or value) end))
end

local function create_user(layout)
  if not layout.user or run_command { "getent", "passwd", layout.user } then return end
  run_or_fail {
    "useradd", "--system", "--user-group", "--home-dir", layout.data, "--shell", "/usr/sbin/nologin", layout.user,
  }
  print("created the user " .. layout.user)
end

local function describe(layout) return ("# %s\n%s"):format(layout.unit, render_unit(layout)) end

local function install(layout, config)
  local unit = render_unit(layout)
  create_user(layout)
  setup.write_atomically(layout.config, config, 384) -- 0600: it contains a token, and later perhaps passwords
  if layout.user then run_or_fail { "chown", layout.user .. ":", layout.config } end
  setup.write_atomically(layout.unit, unit, 420) -- 0644
  if is_systemd_running(layout) then
    run_or_fail(systemctl_command(layout, "daemon-reload"))
    run_or_fail(systemctl_command(layout, "enable", "--now", SERVICE_NAME))
    print(("the daemon is running. Define the connections that its workflows may use in %s"):format(layout.config))
  else
    run_or_fail(systemctl_command(layout, "enable", SERVICE_NAME))
    print(("systemd is not running, so the daemon will start at the next boot. Its configuration is in %s")
      :format(layout.config))
  end
  if not layout.user then print "the daemon stops when you log out; to keep it running, run: loginctl enable-linger" end
end

local function uninstall(layout)
  if not directory.exists(layout.unit) then
    raise_error("no daemon is installed on this machine: %s does not exist", layout.unit)
  end
  layout.user = layout.user and (read_file(layout.unit) or ""):match "\nUser=([^\n]*)"
  if is_systemd_running(layout) then
    run_or_fail(systemctl_command(layout, "disable", "--now", SERVICE_NAME))
  else
    run_or_fail(systemctl_command(layout, "disable", SERVICE_NAME))
  end
  assert(uv.fs_unlink(layout.unit))
  if is_systemd_running(layout) then run_or_fail(systemctl_command(layout, "daemon-reload")) end
  return layout.user and ("the user %s. To remove it, run: userdel %s"):format(layout.user, layout.user)
end

---@type myco.daemon.service_manager
return { layout = service_layout, describe = describe, install = install, uninstall = uninstall }
