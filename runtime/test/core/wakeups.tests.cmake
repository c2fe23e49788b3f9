# Parked requests of a stream, on three nodes in the simulator.
if(TARGET myco_node)
  myco_test(wakeups LAYERS node)
endif()
