# Streams in segment files and objects, on three whole nodes in the simulator.
if(TARGET myco_node)
  myco_test(segments LAYERS node)
  myco_test(segment_faults LAYERS node)
  myco_test(last_copy LAYERS node)
  myco_test(segment_handover LAYERS node)
  myco_test(unsealed_copy LAYERS node)
endif()
