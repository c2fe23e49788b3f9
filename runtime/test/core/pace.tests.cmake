# Background work under sustained writes, on a whole node in the simulator.
if(TARGET myco_node)
  myco_test(pace LAYERS node)
endif()
