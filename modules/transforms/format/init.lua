-- Declares the transform `format`, which modules/workflow/record/step_format.c implements.

local time_options <const> = require "mycorrizal.connector.time_options"

return {
  name = "format",
  doc = "Builds strings from templates that contain field names in braces.",
  options = {
    fields = {
      type = "table", required = true,
      doc = "map from field names to templates; placeholders look like {name}, {at:%d.%m.%Y} for a time, or {price:.2} "
        .. "for two decimal places",
    },
    zone = time_options.zone("in which to format times", "each time keeps its own offset"),
    unit = time_options.UNIT,
  },
  examples = {
    {
      given = { name = "Ada", at = "2026-12-24T18:30:00Z", price = 12.5 },
      with = { fields = { line = "{name}, {at:%d.%m.%Y %H:%M}: {price:.2} €" }, zone = "+01:00" },
      expect = { name = "Ada", at = "2026-12-24T18:30:00Z", price = 12.5, line = "Ada, 24.12.2026 19:30: 12.50 €" },
    },
  },
}
