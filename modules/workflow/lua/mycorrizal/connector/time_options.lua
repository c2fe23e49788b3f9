-- Declares the options `zone` and `unit` of steps that read times. record/time_options.h implements them.

local record <const> = require "mycorrizal.record" --[[@as any]] -- Its calendar is not in the public API.

local M <const> = {}

--- Reads times, and divides them into windows, in one time zone. Times are in milliseconds since 1970.
---@class myco.record.calendar
---@field read fun(self, text: string): integer?, string? Parses a time. On failure, also returns a remedy or "".
---@field show fun(self, time_ms: integer): string Formats a time as ISO 8601, with the zone's offset.
---@field window_start fun(self, length_ms: integer, time_ms: integer): integer
---@field window_end fun(self, length_ms: integer, start_ms: integer): integer

--- Returns the calendar for a step's options. Fails if the zone is unknown.
---@param options { zone: string?, unit: string? }
---@return myco.record.calendar?
---@return string? message
function M.calendar(options) return record.calendar { zone = options.zone, unit = options.unit } end

--- Declares the option `zone`.
---@param purpose string What the step uses the zone for, as in "in which to format times".
---@param default string What happens without the option.
---@return myco.workflow.option
function M.zone(purpose, default)
  return {
    type = "string", is_zone = true,
    doc = ("time zone %s, such as Europe/Berlin or +01:00 (default: %s)"):format(purpose, default),
  }
end

M.UNIT = {
  type = "string", choices = { "s", "ms", "us", "ns" },
  doc = "unit of Unix times (default: a number with 10, 13, 16 or 19 digits is in s, ms, us or ns, and any other "
    .. "number is not a time)",
}

return M
