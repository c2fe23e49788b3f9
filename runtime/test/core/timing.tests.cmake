# Slow disks, long round trips, hung disks and changes of the lease, with whole cores in the simulator.
if(TARGET myco_node)
  myco_test(timing LAYERS node)
endif()
