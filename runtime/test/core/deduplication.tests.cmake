# Message IDs, on three nodes in the simulator.
if(TARGET myco_node)
  myco_test(deduplication LAYERS node)
endif()
