-- Declares the transform `parse`, which modules/workflow/record/step_parse.c implements.

local time_options <const> = require "mycorrizal.connector.time_options"

return {
  name = "parse",
  doc = "Parses a structured string, such as JSON inside a log message, into fields.",
  options = {
    field = { type = "string", required = true, doc = "field that contains the string to parse" },
    as = {
      type = "string", required = true, choices = { "json", "logfmt", "pattern", "csv", "time", "access", "syslog" },
      doc = "format of the string",
    },
    into = {
      type = "string",
      doc = "field in which to store the parsed result (default: add the parsed fields directly to the record)",
    },
    keep = { type = "boolean", default = false, doc = "keep the original string in its field" },
    pattern = {
      type = "string",
      doc = 'pattern to parse with: a regular expression with named groups, (?<name>…), if as = "pattern", or a '
        .. 'strftime() format such as %d/%m/%Y if as = "time"',
    },
    columns = { type = "list", doc = 'column names, in order; used only if as = "csv"' },
    separator = { type = "string", doc = 'separator between values; used only if as = "csv" (default: a comma)' },
    zone = time_options.zone('to assume for a time that has none, if as = "time"', "the time stays without a zone"),
    unit = time_options.UNIT,
    otherwise = {
      type = "string", choices = { "fail", "null", "keep" }, default = "fail",
      doc = "what to do with a string that cannot be parsed: fail the record, set the value to null, or keep it",
    },
  },
  examples = {
    {
      given = { host = "a", message = '{"level":"info","user":{"id":7}}' },
      with = { field = "message", as = "json" },
      expect = { host = "a", level = "info", user = { id = 7 } },
    },
    {
      given = { message = 'level=warn msg="disk is full"' },
      with = { field = "message", as = "logfmt", into = "log" },
      expect = { log = { level = "warn", msg = "disk is full" } },
    },
    {
      given = { message = "GET /cart 12ms" },
      with = { field = "message", as = "pattern", pattern = [[^(?<method>\w+) (?<path>\S+) (?<ms>\d+)ms$]] },
      expect = { method = "GET", path = "/cart", ms = "12" },
    },
    {
      given = { row = '7;"Ada; Countess";' },
      with = { field = "row", as = "csv", columns = { "id", "name", "note" }, separator = ";" },
      expect = { id = "7", name = "Ada; Countess" },
    },
    {
      given = { at = "24/Dec/2026:18:30:00 +0100" },
      with = { field = "at", as = "time", pattern = "%d/%b/%Y:%H:%M:%S %z" },
      expect = { at = "2026-12-24T18:30:00+01:00" },
    },
    {
      given = { { message = "no JSON" }, { message = "[1, 2]" } },
      with = { field = "message", as = "json" },
      expect = { { message = { 1, 2 } } },
      failed = { "message: invalid JSON: expected a value at character 1" },
    },
  },
}
