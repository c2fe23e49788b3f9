-- Makes the file source in this process behave as on Windows: it closes idle files, and sees no creation times.

local file <const> = require "mycorrizal.io.file"
local platform <const> = require "mycorrizal.io.platform"

local M <const> = {}

--- Applies the rules, and returns a function that reverts them. File IDs are never reused on "NTFS". On "FAT" they are
--- the inodes of this machine, which ext4 and XFS reuse immediately.
---@param file_system "NTFS"|"FAT"
---@return fun()
function M.apply(file_system)
  local originals <const>, was_windows <const> = { stat = file.stat, stat_open = file.stat_open }, platform.is_windows
  local function convert(stat, ...)
    if not stat then return stat, ... end
    if file_system == "NTFS" then stat.ino = stat.ino + (math.floor((stat.born or 0) * 1000) % (1 << 30) << 32) end
    stat.born = nil
    return stat, ...
  end
  file.stat "." -- The first call finds out whether this system has creation times.
  for name, original in pairs(originals) do
    file[name] = function(...) return convert(original(...)) end
  end
  platform.is_windows = true
  return function()
    file.stat, file.stat_open, platform.is_windows = originals.stat, originals.stat_open, was_windows
  end
end

return M
