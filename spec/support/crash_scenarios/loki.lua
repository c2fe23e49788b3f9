-- Records that the loki destination sends to VictoriaLogs.

return require("spec.support.victorialogs").crash_scenario("loki", 'many = 100')
