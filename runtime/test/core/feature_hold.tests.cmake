# The hold of new features after an upgrade, with whole cores in the simulator.
if(TARGET myco_node)
  myco_test(feature_hold LAYERS node)
endif()
