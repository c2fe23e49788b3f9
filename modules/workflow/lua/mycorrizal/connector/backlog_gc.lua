-- Makes the garbage collector of this thread run less often while a source works off a backlog. It is for sources that
-- allocate much Lua memory per batch. Normally the collector runs whenever the heap has grown by a fifth, which for
-- them is after every few batches.

local M <const> = {}

local BACKLOG_PAUSE_PERCENT <const> = 200

local backlogged_sources <const> = setmetatable({}, { __mode = "k" })
local normal_pause ---@type integer? The pause to restore when no source has a backlog.

--- Records whether a source has a backlog. The source must clear it when it closes.
---@param source table
---@param has_backlog any
function M.set(source, has_backlog)
  backlogged_sources[source] = has_backlog and true or nil
  if next(backlogged_sources) then
    normal_pause = normal_pause or collectgarbage("setpause", BACKLOG_PAUSE_PERCENT)
  elseif normal_pause then
    collectgarbage("setpause", normal_pause)
    normal_pause = nil
  end
end

return M
