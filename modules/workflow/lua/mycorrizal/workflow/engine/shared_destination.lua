-- Lets several sources or branches write to a destination that allows only one writer (`one_writer`), such as a file.
-- Their edges (paths to the destination) share one handle under a lock. After a crash, the destination discards all
-- that follows its stored state (`place`), whichever edge wrote it. So an edge that flushes stores that state together
-- with the positions of all edges. A sequence number shows which edge stored them last.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local task <const> = require "mycorrizal.task"

local M <const> = {}

---@alias myco.workflow.edge_positions table<string, table<string, table>> Positions by edge and partition.

---@class myco.workflow.step
---@field shared myco.shared_destination? The destination that this step shares with the steps of other sources.

---@class myco.shared_destination
---@field step myco.workflow.step
---@field run table
---@field edges myco.workflow.edge[]
---@field ended table<myco.workflow.edge, boolean> The edges whose input has ended.
---@field handle any
---@field sequence integer
---@field positions myco.workflow.edge_positions The positions of all edges when the latest state was stored.
---@field is_locked boolean
---@field waiting fun()[]
---@field failure { message: string, code: string? }? Set while a batch is half written, so that no state is stored.

-- Acquires the destination's lock. Returns a to-be-closed value that releases it.
local function acquire_destination_lock(shared)
  while shared.is_locked do
    task.await(function(callback)
      shared.waiting[#shared.waiting + 1] = callback
      return true
    end)
  end
  shared.is_locked = true
  return setmetatable({}, {
    __close = function()
      local waiters <const> = shared.waiting
      shared.is_locked, shared.waiting = false, {}
      for _, wake in ipairs(waiters) do wake() end
    end,
  })
end

-- Returns the destination's latest stored state. Inputs removed from the workflow count too, to keep their output.
local function load_latest_state(shared)
  local latest_state, commit
  for _, record in shared.run.store.positions:scan(("%s/%s<"):format(shared.run.name, shared.step.name)) do
    local saved_state <const> = (record.moved or record).place -- If the workflow moved, `moved` is the local state.
    shared.sequence = math.max(shared.sequence, record.commit and record.commit.sequence or 0)
    if saved_state and saved_state.sequence and (not latest_state or saved_state.sequence > latest_state.sequence) then
      latest_state, commit = saved_state, record.commit
    end
  end
  if not latest_state then return nil end
  shared.sequence = math.max(shared.sequence, latest_state.sequence)
  -- Use the positions stored with this state. A rewind or move clears them, and then each input uses its own.
  if commit and commit.sequence == latest_state.sequence then shared.positions = commit.positions end
  return latest_state.place
end

local function open_shared_destination(shared, options, context)
  if shared.handle then return shared end
  local shared_context <const> = merge_tables(context)
  shared_context.place, shared_context.edge = load_latest_state(shared), shared.step.name
  shared_context.folder = shared.run:step_directory(shared.step.name .. "<")
  local handle <const>, message, code = shared.step.side.open(options, shared_context)
  if not handle then return nil, message, code end
  shared.handle = handle
  return shared
end

-- Writes a batch. Holds the lock across retries, so that no other source stores the destination's state mid-batch.
local function write_shared_destination(shared, edge, batch, range)
  local _ <close> = acquire_destination_lock(shared)
  if shared.failure then return nil, shared.failure.message, shared.failure.code end
  shared.failure = { message = "an earlier write to this destination was interrupted", code = "EINVAL" }
  local step <const> = shared.step
  local ok, result, code = shared.run.retrier:write(step.name, range, step.side.write, shared.handle, batch, range)
  if ok and result and result[1] then ok, result, code = range.keep(result) end
  if not ok then
    shared.failure = { message = result, code = "EINVAL" }
    return nil, result, code
  end
  shared.failure, edge.written[range.part] = nil, range.to
  return true
end

local function flush_shared_destination(shared, edge, is_end)
  local _ <close> = acquire_destination_lock(shared)
  if shared.failure then return nil, shared.failure.message, shared.failure.code end
  local side <const>, store <const> = shared.step.side, shared.run.store
  local positions <const>, have_all_ended = merge_tables(shared.positions), true
  shared.ended[edge] = is_end
  for _, other in ipairs(shared.edges) do
    positions[other.id], have_all_ended = merge_tables(other.written), have_all_ended and shared.ended[other] == true
  end
  local flushed_state <const>, problem, flush_code = side.flush(shared.handle, have_all_ended)
  if not flushed_state and problem then return nil, problem, flush_code end
  shared.sequence, shared.positions = shared.sequence + 1, positions
  edge.record.place = { sequence = shared.sequence, place = flushed_state }
  edge.record.commit = { sequence = shared.sequence, positions = positions }
  local ok, message, code = store:put(edge.record)
  if ok and flushed_state and side.stored then ok, message, code = side.stored(shared.handle, flushed_state) end
  if not ok then return nil, message, code end
  return edge.record.place
end

local function close_shared(shared)
  if shared.handle then shared.step.side.close(shared.handle) end
  shared.handle = nil
end

--- Makes an edge (a source-to-destination path) share one open destination with the other edges that end at its step.
---@param edge myco.workflow.edge A new edge, which is not yet in its run's list of edges.
function M.attach_edge(edge)
  local step <const> = edge.step
  ---@type myco.shared_destination
  local shared = {
    step = step, run = edge.run, edges = {}, ended = {}, sequence = 0, positions = {}, is_locked = false, waiting = {},
  }
  for _, other in ipairs(edge.run.edges) do
    if other.step.shared and other.step.name == step.name then shared = other.step.shared end
  end
  shared.edges[#shared.edges + 1] = edge
  local shared_side <const> = setmetatable({
    open = function(options, context) return open_shared_destination(shared, options, context) end,
    reached = function() return shared.positions[edge.id] or {} end,
    write = function(_, batch, range) return write_shared_destination(shared, edge, batch, range) end,
    flush = function(_, is_end) return flush_shared_destination(shared, edge, is_end) end,
    due = function() return not shared.is_locked and step.side.due ~= nil and step.side.due(shared.handle) end,
    urgent = function() return step.side.urgent ~= nil and step.side.urgent(shared.handle) end,
    has_more = function() return step.side.has_more ~= nil and step.side.has_more(shared.handle) end,
    stored = false,
    close = close_shared,
  }, { __index = step.side })
  edge.step = setmetatable({ side = shared_side, shared = shared }, { __index = step })
end

return M
