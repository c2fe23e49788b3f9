# The cluster's replicated state, and the leases that allow a node to act on it.
myco_test(state LAYERS consensus)
myco_test(features LAYERS consensus)
myco_test(more_features LAYERS consensus)
myco_test(state_model LAYERS consensus)
myco_test(sharding_table LAYERS consensus)
myco_test(state_locks LAYERS consensus)
myco_test(state_septa LAYERS consensus)
myco_test(state_reshard LAYERS consensus)
myco_test(state_candidates LAYERS consensus)
myco_test(state_malformed LAYERS consensus)
myco_test(state_limits LAYERS consensus)
# Tests leader/lease.c and leader/lease_grants.c in isolation, on a fake log.
if(TARGET myco_consensus)
  myco_test(lease LAYERS env SOURCES ${CMAKE_CURRENT_SOURCE_DIR}/consensus/leader/lease.c
    ${CMAKE_CURRENT_SOURCE_DIR}/consensus/leader/lease_grants.c)
  target_include_directories(test_lease PRIVATE
    $<TARGET_PROPERTY:myco_consensus,INTERFACE_INCLUDE_DIRECTORIES>)
endif()
myco_test(node_meta LAYERS consensus)
myco_test(state_access LAYERS consensus)
