# The subject index and the removal of single messages, on three whole nodes in the simulator.
if(TARGET myco_node)
  myco_test(stream_subjects LAYERS node)
endif()
