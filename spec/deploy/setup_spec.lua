-- Runs scripts/setup with a mock /etc/os-release, and with an apt configuration that has no sources.

local helper = require "spec.support.helper"
local why_not = require("spec.support.manual_reader").why_not()
if why_not then return pending("scripts/setup: " .. why_not) end

local FEDORA <const> = "ID=fedora\nPRETTY_NAME=Fedora\n"
local UBUNTU <const> = "ID=ubuntu\nID_LIKE=debian\nPRETTY_NAME=Ubuntu\nVERSION_CODENAME=noble\n"

local function run_setup(os_release, raft_version)
  local folder = helper.new_folder()
  helper.write(folder .. "/os-release", os_release)
  helper.write(folder .. "/raft.pc", ("Name: raft\nDescription: raft\nVersion: %s\n"):format(raft_version))
  helper.write(folder .. "/apt.conf", ('Dir "%s"; APT::Sandbox::User root;\n'):format(folder))
  local process = helper.spawn { "unshare", "--map-root-user", "--mount", "--net", "sh", "-ec", [[
    mount --bind "$0/os-release" /etc/os-release
    mkdir -p "$0/etc/apt/apt.conf.d" "$0/var/lib/apt/lists/partial" "$0/var/cache/apt"
    APT_CONFIG=$0/apt.conf PKG_CONFIG_PATH=$0 scripts/setup --build 2>&1]], folder }
  local status = process:wait_end()
  helper.remove(folder)
  return status, process.out .. process.err
end

describe("scripts/setup", function()
  it("lists the found and missing dependencies on a system that is not derived from Debian", function()
    local status, output = run_setup(FEDORA, "0.18.0")
    assert.matches("found +libuv.*missing +raft 0.22", output)
    assert.equal(1, status)
    assert.equal(0, run_setup(FEDORA, "0.22.1"))
  end)

  it("accepts Ubuntu, unless no supported version of libraft is available", function()
    assert.same({ 0, "" }, { run_setup(UBUNTU, "0.22.1") })
    for _, version in ipairs { "0.18.0", "0.23.0" } do
      local status, output = run_setup(UBUNTU, version)
      assert.matches("no apt source of Ubuntu provides it.*release 0.22.1", output)
      assert.equal(1, status)
    end
  end)
end)
