# Nodes that lack CPU time, and control loops that make no progress, with whole cores in the simulator.
if(TARGET myco_node)
  myco_test(starvation LAYERS node)
  myco_test(control_loops LAYERS node)
endif()
