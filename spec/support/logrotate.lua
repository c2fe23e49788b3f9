-- Rotates a log with the real logrotate, which is either installed, or unpacked in build/logrotate by scripts/setup.

local file_clock <const> = require "spec.support.file_clock"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

local M <const> = {}

--- The directives of each mode. COUNT stands for the number of the rotation, so that each date is different.
M.MODES = {
  create = "create",
  nocreate = "nocreate",
  compress = "create\ncompress",
  delaycompress = "create\ncompress\ndelaycompress",
  xz = "create\ncompress\ncompresscmd /usr/bin/xz\ncompressext .xz\ncompressoptions -0",
  copytruncate = "copytruncate",
  ["copytruncate and compress"] = "copytruncate\ncompress",
  ["copytruncate and delaycompress"] = "copytruncate\ncompress\ndelaycompress",
  copy = "copy",
  ["copy and compress"] = "copy\ncompress",
  renamecopy = "create\nrenamecopy\nolddir old",
  dateext = "create\ndateext\ndateformat -%Y%m%d-COUNT\ncompress\ndelaycompress",
  ["dateformat without a separator"] = "create\ndateext\ndateformat %Y%m%dCOUNT\ncompress",
  ["dateformat with text"] = "create\ndateext\ndateformat -web1-%Y%m%d-COUNT\ncompress",
  addextension = "create\naddextension .old\ncompress",
  extension = "create\nextension .log\ncompress",
  olddir = "create\nolddir old",
  ["olddir and compress"] = "create\nolddir old\ncompress",
  ["olddir and copytruncate"] = "copytruncate\nolddir old",
  ["olddir elsewhere"] = "create\nolddir ../archive\ncompress\ndelaycompress",
}

local count = 0

--- Rotates FOLDER/logs/app.log. Other tasks run meanwhile.
---@param folder string
---@param mode string a key of MODES
function M.rotate(folder, mode)
  count = count + 1
  local directives <const> = M.MODES[mode]:gsub("COUNT", ("%06d"):format(count))
  local config <const> = helper.write(folder .. "/rotate.conf",
    ("%s/logs/app.log {\nrotate 99\nmissingok\n%s\n}\n"):format(folder, directives))
  assert(uv.fs_chmod(config, tonumber("644", 8)))
  file_clock.tick()
  local process <const> = helper.spawn {
    "sh", "-c", 'PATH=$PATH:/usr/sbin:$PWD/build/logrotate/usr/sbin\n'
      .. 'LD_LIBRARY_PATH=$PWD/build/logrotate/usr/lib/$(uname -m)-linux-gnu exec logrotate "$@"', "-",
    "--force", "--state", folder .. "/rotate.state", config,
  }
  process:wait_end()
  assert(process.status == 0, "logrotate failed (scripts/setup provides it): " .. process.err)
  file_clock.tick()
end

return M
