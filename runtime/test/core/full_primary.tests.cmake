# A stream whose primary has a full disk, on whole cores in the simulator.
if(TARGET myco_node)
  myco_test(full_primary LAYERS node)
endif()
