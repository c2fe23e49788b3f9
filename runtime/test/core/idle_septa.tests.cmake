# Background work of whole nodes in the simulator.
if(TARGET myco_node)
  myco_test(idle_septa LAYERS node)
  myco_test(scan LAYERS node)
endif()
