-- Declares the options `zone` and `unit` of steps that read times. record/time_options.h implements them.

local M <const> = {}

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
