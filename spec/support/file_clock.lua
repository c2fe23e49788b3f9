-- File times come from a clock that advances only every few milliseconds. Within one tick, a file can change and keep
-- its times, and a new file can receive both the inode and the creation time of a deleted one.

local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

local M <const> = {}

local MARGIN <const> = 0.001 -- seconds; the file source treats times that are much closer as equal

--- Waits until a change to a file receives a time that is later than the time of this call. Other tasks run meanwhile.
function M.tick()
  local seconds <const>, microseconds <const> = uv.gettimeofday()
  local probe <const> = os.tmpname() -- Like helper.new_folder(), this is in /tmp, but no source watches it.
  helper.wait_until("the file system's clock to advance", 60, function()
    local file <close> = assert(io.open(probe, "ab"))
    assert(file:write("x"):flush())
    local time <const> = assert(uv.fs_stat(probe)).mtime
    return time.sec - seconds + time.nsec / 1e9 - microseconds / 1e6 > MARGIN
  end, "1ms")
  assert(os.remove(probe))
end

return M
