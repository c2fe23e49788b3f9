# Nodes that leave together, stop as a whole cluster, or are drained.
if(TARGET myco_node)
  myco_test(scale_in LAYERS node)
endif()
