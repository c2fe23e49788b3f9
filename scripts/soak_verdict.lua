-- What a soak has seen go wrong, and whether the machine explains it: a pure function of times. All times are in ms of
-- today, as logs.now_ms() gives them.

local M <const> = {}

local LEASE_MS <const> = 300
local RENEWAL_MS <const> = 100 -- so much of a lease may be over when the machine stops
local LAG_MAX_MS <const> = 800 -- later than that, a node may be held dead
local LAG_WINDOW_MS <const> = 10000 -- what a node's metric is the worst of
local DEATH_TAKES_MS <const> = 5000 -- from the first probe that fails, at most

--- What a stall must last, and how long before the trouble it may have ended.
local EXPLAINS <const> = {
  lost = { least_ms = LEASE_MS - RENEWAL_MS, within_ms = LEASE_MS },
  dead = { least_ms = LAG_MAX_MS, within_ms = DEATH_TAKES_MS },
}

---@class soak_trouble
---@field at_ms number
---@field what "lost"|"dead" a lease was lost; a member was held dead
---@field who string the node that lost its lease, or is held dead
---@field text string
---@field why string? set by judge() when the machine explains it
---@field lag_ms number? how late the starved node was then, at most; set by judge()

---@class soak_stall the machine stood still
---@field at_ms number when it began
---@field ms number
---@field charged_ms number as much of it the kernel takes for work of the starved node
---@field core integer

---@class soak_lag of the starved node
---@field at_ms number when it was asked
---@field max_ms number in the ten seconds before

--- Time of day.
---@param at_ms number
---@return string
function M.clock(at_ms)
  local ms = math.floor(at_ms)
  return ("%02d:%02d:%02d.%03d"):format(ms // 3600000, ms // 60000 % 60, ms // 1000 % 60, ms % 1000)
end

local function stall_of(trouble, stalls)
  local rule = EXPLAINS[trouble.what]
  for _, stall in ipairs(stalls) do
    local ended_ms = stall.at_ms + stall.ms
    if stall.ms >= rule.least_ms and stall.at_ms <= trouble.at_ms and ended_ms >= trouble.at_ms - rule.within_ms then
      return ("core %d stood still for %d ms from %s"):format(stall.core, stall.ms, M.clock(stall.at_ms))
    end
  end
end

--- A group of 5 % that is charged for 20 ms must pause for 400, although it was the machine that stood still. That may
--- cost its node the lease; of a death the lag alone decides.
local function charge_of(trouble, stalls, held)
  if trouble.what ~= "lost" or not held or not held.percent or trouble.who ~= held.who then return nil end
  local rule = EXPLAINS.lost
  for _, stall in ipairs(stalls) do
    local back_ms = stall.charged_ms * 100 // held.percent
    local ended_ms = stall.at_ms + stall.ms + back_ms
    if back_ms >= rule.least_ms and stall.at_ms <= trouble.at_ms and ended_ms >= trouble.at_ms - rule.within_ms then
      return ("core %d stood still for %d ms from %s; %s was charged for it, and held back for %d ms"):format(
        stall.core, stall.ms, M.clock(stall.at_ms), held.who, back_ms)
    end
  end
end

local function lag_of(trouble, lags)
  local worst_ms = 0
  for _, lag in ipairs(lags) do
    local covers = lag.at_ms >= trouble.at_ms and lag.at_ms - LAG_WINDOW_MS <= trouble.at_ms
    if covers then worst_ms = math.max(worst_ms, lag.max_ms) end
  end
  return worst_ms
end

--- Sets `lag_ms` of all, and `why` of what is explained; nothing else is excused.
---@param troubles soak_trouble[]
---@param stalls soak_stall[]
---@param lags soak_lag[]
---@param held { who: string, percent: integer? }? the starved node, and its group's share of a core
---@return integer unexplained
function M.judge(troubles, stalls, lags, held)
  local unexplained = 0
  for _, trouble in ipairs(troubles) do
    trouble.lag_ms = lag_of(trouble, lags)
    trouble.why = stall_of(trouble, stalls) or charge_of(trouble, stalls, held)
      or trouble.lag_ms > LAG_MAX_MS and ("the starved node was late by %d ms"):format(trouble.lag_ms) or nil
    if not trouble.why then unexplained = unexplained + 1 end
  end
  return unexplained
end

return M
