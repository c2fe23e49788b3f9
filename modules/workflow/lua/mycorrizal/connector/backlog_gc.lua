-- Makes the garbage collector of this thread run less often while a source works off a backlog. It is for sources that
-- allocate much Lua memory per batch. Normally the collector runs whenever the heap has grown by a fifth, which for
-- them is after every few batches.

local M <const> = {}

-- Garbage is collected when the heap reaches this percentage of its last live size. The normal pause is short, because
-- batches allocate little, and the heap consists of large strings.
local NORMAL_PAUSE_PERCENT <const>, BACKLOG_PAUSE_PERCENT <const> = 120, 200

local backlogged_sources <const> = setmetatable({}, { __mode = "k" })

--- Sets the collector's pause for a thread that runs workflows.
function M.use_normal_pause() collectgarbage("incremental", NORMAL_PAUSE_PERCENT) end

--- Records whether a source has a backlog. The source must clear it when it closes.
---@param source table
---@param has_backlog any
function M.set(source, has_backlog)
  if not (has_backlog or backlogged_sources[source]) then return end
  backlogged_sources[source] = has_backlog and true or nil
  collectgarbage("incremental", next(backlogged_sources) and BACKLOG_PAUSE_PERCENT or NORMAL_PAUSE_PERCENT)
end

return M
