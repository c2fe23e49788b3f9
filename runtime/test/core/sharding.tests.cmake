if(TARGET myco_node)
  myco_test(sharding LAYERS node)
endif()
