# Lua persistence policies on a whole node in the simulator.
myco_test(persistence_policy LAYERS node)
if(TARGET test_persistence_policy)
  target_compile_definitions(test_persistence_policy PRIVATE
    POLICY_DIR="${PROJECT_SOURCE_DIR}/lua/mycorrizal/policy")
endif()
