# Many small streams under a memory limit, on three whole nodes in the simulator.
if(TARGET myco_node)
  myco_test(many_streams LAYERS node)
endif()
