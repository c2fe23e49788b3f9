-- Traces of this node for OpenTelemetry. All of it is mycorrizal.traces, since programs in Lua do the same for theirs.

local settings <const> = require "mycorrizal.traces.settings"

return {
  name = "otel",
  doc = "Traces of calls and messages, sent to a collector of OpenTelemetry.",
  options = settings.OPTIONS,

  start = function(node)
    local traces <const> = node.traces
    local done <const>, message, code = traces:export(node.modules.otel.given) -- variables go before defaults
    if not done then return nil, message, code end
    print(traces.on and "spans go to " .. traces.on.settings.shown
      or "no spans are made: OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER says so")
    return { stop = function() traces:stop() end }
  end,
}
