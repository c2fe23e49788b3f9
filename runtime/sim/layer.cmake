# A cluster of whole cores in the simulator, and those who check it; in the program alone.
file(GLOB sim_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/sim CONFIGURE_DEPENDS
  sim/*.c sim/*/*.c)
myco_layer(sim APART SOURCES ${sim_sources} NEEDS env_sim core sandbox)
