# Scenarios with whole cores in the simulator, such as bootstrap, membership changes, stalls, restarts, fencing and idle
# mode. The comment at the top of each test_NAME.c describes its scenario and the bugs that it catches.
if(TARGET myco_node)
  foreach(test cluster_creation cancel commit_notice consumers group_takeover replica_moves new_septum direct_reads replica_reads leaving service_lookup idle_sleep offsets slow_candidate bootstrap_promise bootstrap_faults spread producers resigned idle_ticks paused_machine elected_in_stall stream_fences lock_floor full_restart uploads transient_members voters)
    myco_test(${test} LAYERS node)
  endforeach()
endif()
myco_test(long_runs LAYERS node redis_engine)
myco_test(redis_inline_reply LAYERS node redis_engine)
myco_test(redis_receipts LAYERS node redis_engine)
