# A septum in front of a database, on whole nodes in the simulator.
myco_test(caching LAYERS core)
myco_test(backlog_index LAYERS core)
