-- The intended differences between each release and the build that follows it. scripts/compare-release fails if it
-- finds a difference that is not listed here, or if its fixed seeds and workloads no longer show a listed one.

--- A result that differs. The fields are Lua patterns.
---@class footprint.different_result
---@field condition string? "none", "full disk" or "memory limit"
---@field call string The line of the program.
---@field before string
---@field after string
---@field changes_data boolean? Whether the data differs afterwards, so that the rest of the program is not comparable.
---@field reason string

---@class footprint.differences
---@field results footprint.different_result[]
---@field costs table<string, { change: "lower"|"higher", reason: string }> By "WORKLOAD: MEASURE".

---@type table<string, footprint.differences>
return {
  ["0.4.0"] = {
    results = {},
    costs = {},
  },
}
