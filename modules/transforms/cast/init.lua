-- Declares the transform `cast`, which modules/workflow/record/step_cast.c implements.

local time_options <const> = require "mycorrizal.connector.time_options"

return {
  name = "cast",
  doc = "Converts values to another type without loss: '12.0' becomes the integer 12, but '12.5' cannot be converted.",
  options = {
    fields = {
      type = "table", required = true,
      doc = "map from field names to types: integer, number, boolean, text, date, time, timestamp or uuid",
    },
    zone = time_options.zone("to assume for times that have none, and to convert the others to", "no conversion"),
    unit = time_options.UNIT,
    otherwise = {
      type = "string", choices = { "fail", "null", "keep" }, default = "fail",
      doc = "what to do with a value that cannot be converted: fail the record, set the value to null, or keep it",
    },
  },
  examples = {
    {
      given = { cents = " 0250 ", paid = "yes", at = "2026-12-24 18:30", zip = 53111, gap = "" },
      with = { fields = { cents = "integer", paid = "boolean", at = "timestamp", zip = "text", gap = "number" } },
      expect = { cents = 250, paid = true, at = "2026-12-24T18:30:00", zip = "53111" },
    },
    {
      given = { { n = "12.5" }, { n = "12.0" } },
      with = { fields = { n = "integer" } },
      expect = { { n = 12 } },
      failed = { "n is '12.5', which is not a valid integer" },
    },
    {
      given = { at = 1782936000250, day = "2026-07-01T22:30:00Z" },
      with = { fields = { at = "timestamp", day = "date" }, zone = "Europe/Berlin" },
      expect = { at = "2026-07-01T22:00:00.250+02:00", day = "2026-07-02" },
    },
    { given = { n = "many" }, with = { fields = { n = "integer" }, otherwise = "keep" }, expect = { n = "many" } },
  },
}
