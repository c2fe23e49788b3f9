# Client nodes, with whole cores in the simulator.
if(TARGET myco_node)
  myco_test(client_nodes LAYERS node)
endif()
