# The guarantees of reads and watches, on three simulated nodes (scenario_kit.h).
myco_test(checked_reads LAYERS core)
myco_test(local_reads LAYERS core)
myco_test(watch_moves LAYERS core)
myco_test(watch_retention LAYERS core)
myco_test(expiry_failover LAYERS redis_engine)
myco_test(wrong_clocks LAYERS redis_engine)
myco_test(shared_costs LAYERS core)
