-- Tracks how far event time has advanced in all inputs of an aggregate step. An input is a file, an object or a
-- partition of a source. One with unread records holds the watermark at the latest time that it has delivered.

local M <const> = {}

-- Forgetting an input is safe: it holds the watermark until its next batch.
local INPUTS_MAX <const> = 10000

---@class transforms.aggregate.watermark
---@field private backlog fun(): string[]? Returns the inputs with unread records, or nil if they are not known.
---@field private high_by_input table<string, integer>
---@field private input_count integer
---@field private time_ms integer
local Watermark <const> = {}
Watermark.__index = Watermark

---@param backlog fun(): string[]?
---@return transforms.aggregate.watermark
function M.new(backlog)
  return setmetatable({ backlog = backlog, high_by_input = {}, input_count = 0, time_ms = -(1 << 62) }, Watermark)
end

--- Records the latest time in a batch of an input.
---@param input string
---@param time_ms integer
function Watermark:observe(input, time_ms)
  if not self.high_by_input[input] then
    if self.input_count == INPUTS_MAX then self.high_by_input, self.input_count = {}, 0 end
    self.input_count = self.input_count + 1
  end
  self.high_by_input[input] = math.max(self.high_by_input[input] or time_ms, time_ms)
end

--- Returns the time that all inputs have reached.
---@param high_ms integer The latest time in any input.
---@return integer
function Watermark:advance(high_ms)
  local inputs <const> = self.backlog()
  if not inputs then return self.time_ms end
  for _, input in ipairs(inputs) do high_ms = math.min(high_ms, self.high_by_input[input] or self.time_ms) end
  self.time_ms = math.max(self.time_ms, high_ms)
  return self.time_ms
end

return M
