# The guarantees of reads and watches, on three simulated nodes (scenario_kit.h).
myco_test(watch_moves LAYERS core)
