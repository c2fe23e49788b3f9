# Lua persistence policies on a whole node in the simulator.
myco_test(persistence_policy LAYERS node)
if(TARGET test_persistence_policy)
  target_compile_definitions(test_persistence_policy PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua")
endif()
