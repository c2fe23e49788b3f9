# Key versions after a shard has lost its log, with whole cores in the simulator.
if(TARGET myco_node)
  myco_test(versions LAYERS node)
endif()
