-- Records that the elasticsearch destination sends to VictoriaLogs.

return require("spec.support.victorialogs").crash_scenario("elasticsearch", 'many = 100, index = "orders"')
