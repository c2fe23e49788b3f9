-- Traces of this node for OpenTelemetry. All of it is mycorrizal.traces, since programs in Lua do the same for theirs.

local settings <const> = require "mycorrizal.traces.settings"

return {
  name = "otel",
  doc = "Exports traces of calls and messages to an OpenTelemetry collector.",
  options = settings.OPTIONS,

  start = function(node)
    local traces <const> = node.traces
    local done <const>, message, code = traces:export(node.modules.otel.given) -- variables go before defaults
    if not done then return nil, message, code end
    print(traces.on and "exporting spans to " .. traces.on.settings.shown
      or "tracing is disabled by OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER")
    return { stop = function() traces:stop() end }
  end,
}
