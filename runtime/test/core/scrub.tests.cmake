# The scrub of local files, and the erasure of deleted messages, on three simulated nodes (segment_world.h).
myco_test(scrub LAYERS core)
myco_test(erasure LAYERS core)
