-- Interleaved rounds, their medians, and the Markdown tables that scripts/bench/redis prints.

local M <const> = { met = 0, missed = 0 }

---@alias bench.sample table<string, number>

local function median(values)
  table.sort(values)
  return (values[(#values + 1) // 2] + values[#values // 2 + 1]) / 2
end

--- Measures both sides in each round, and alternates which goes first. Returns the medians of each field, and the
--- median of the ratios within a round.
---@param rounds integer
---@param ours any
---@param theirs any
---@param measure fun(side: any): bench.sample
---@return { ours: bench.sample, theirs: bench.sample, ratio: bench.sample }
function M.compare(rounds, ours, theirs, measure)
  local our, their = {}, {}
  for round = 1, rounds do
    if round % 2 == 0 then their[round] = measure(theirs) end
    our[round] = measure(ours)
    if round % 2 == 1 then their[round] = measure(theirs) end
  end
  local result = { ours = {}, theirs = {}, ratio = {} }
  for field in pairs(our[1]) do
    local a, b, ratios = {}, {}, {}
    for round = 1, rounds do
      a[round], b[round] = our[round][field], their[round][field]
      ratios[round] = a[round] / b[round]
    end
    result.ours[field], result.theirs[field], result.ratio[field] = median(a), median(b), median(ratios)
  end
  return result
end

--- Prints one table row. Numbers from 100 up are rounded to integers, and smaller ones to two decimals.
---@param ... string|number
function M.row(...)
  local cells = { ... }
  for i, cell in ipairs(cells) do
    if type(cell) == "number" then cells[i] = (cell < 100 and "%.2f" or "%.0f"):format(cell) end
  end
  print(("| %s |"):format(table.concat(cells, " | ")))
end

--- Prints the caption and the header of a table.
---@param caption string
---@param rounds integer
---@param ... string column names
function M.header(caption, rounds, ...)
  print(("\n%s (rounds: %d):\n"):format(caption, rounds))
  M.row(...)
  print("|---|" .. ("--:|"):rep(select("#", ...) - 2) .. "---|")
end

--- Counts a goal, and returns the text of its cell.
---@param goal string
---@param is_met boolean
---@return string
function M.verdict(goal, is_met)
  if is_met then M.met = M.met + 1 else M.missed = M.missed + 1 end
  return ("%s: %s"):format(goal, is_met and "met" or "**missed**")
end

--- The verdict on an upper limit.
---@param value number
---@param limit number
---@return string
function M.at_most(value, limit) return M.verdict(("≤ %g"):format(limit), value <= limit) end

return M
