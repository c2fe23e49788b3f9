-- Searches for a sequential order of concurrent operations (the algorithm of Wing and Gong, with a cache of states).
--
-- An operation has `start`, `finish`, and `step(state)`, which returns the states that can follow if the operation runs
-- in `state`. It runs after those in its list `after`. If it `is_optional`, it may also not run at all.

local M <const> = {}

local STEPS_MAX <const> = 300000

-- Returns the flags of finished operations after `operation` has run, or nil if it must wait for another.
local function mark(search, done, operation)
  local function with_flag(flags, index) return flags:sub(1, index - 1) .. "1" .. flags:sub(index + 1) end
  for _, earlier in ipairs(operation.after) do
    if done:byte(search.positions[earlier]) == 48 then
      if not earlier.is_optional then return nil end
      done = with_flag(done, search.positions[earlier])
    end
  end
  return with_flag(done, search.positions[operation])
end

local function skips_optional(search, done, operation)
  for _, earlier in ipairs(operation.after) do
    if done:byte(search.positions[earlier]) == 48 then return true end
  end
end

local function explore(search, done, state)
  local signature <const> = search.signature(state)
  if search.visited[done .. signature] then return false end
  search.visited[done .. signature], search.steps = true, search.steps + 1
  local urgent, pending = nil, {}
  for index in done:gmatch "()0" do
    local operation <const> = search.operations[index]
    pending[#pending + 1] = operation
    if not operation.is_optional and (not urgent or operation.finish < urgent.finish) then urgent = operation end
  end
  if not urgent or search.steps > STEPS_MAX then return true end
  if not search.stuck or urgent.finish > search.stuck.finish then
    search.stuck, search.stuck_state = urgent, state
  end
  local moves <const> = {}
  for _, operation in ipairs(pending) do
    local next_done <const> = operation.start < urgent.finish and mark(search, done, operation)
    for _, next_state in ipairs(next_done and operation.step(state) or {}) do
      -- A read that fits now loses nothing by running now.
      if
        operation.is_read
        and search.signature(next_state) == signature
        and not skips_optional(search, done, operation)
      then
        return explore(search, next_done, next_state)
      end
      table.insert(moves, operation.is_optional and #moves + 1 or 1, { next_done, next_state })
    end
  end
  for _, move in ipairs(moves) do
    if explore(search, move[1], move[2]) then return true end
  end
  return false
end

--- Returns "linearizable", "inconclusive" if the search is too large, or "violated" with the latest operation that the
--- search reached but could not place, and a state in which it tried.
function M.check(operations, state, signature)
  local search <const> = { operations = operations, signature = signature, positions = {}, visited = {}, steps = 0 }
  for index, operation in ipairs(operations) do
    search.positions[operation] = index
  end
  if not explore(search, ("0"):rep(#operations), state) then return "violated", search.stuck, search.stuck_state end
  return search.steps > STEPS_MAX and "inconclusive" or "linearizable"
end

return M
