-- Records that the otlp destination sends to VictoriaLogs.

return require("spec.support.victorialogs").crash_scenario("otlp", 'many = 100')
