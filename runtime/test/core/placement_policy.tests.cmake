# Lua placement policies on whole nodes in the simulator.
myco_test(placement_policy LAYERS core sandbox)
if(TARGET test_placement_policy)
  target_compile_definitions(test_placement_policy PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua")
endif()
