# The data path under faults, on three simulated nodes (data_kit.h).
foreach(test damaged_messages interrupted_operations group_lifecycle stream_limits segment_repair
             loader_stages write_behind_faults key_requests messaging outbox_limits
             write_failover forwarded_messages publish_order stream_refusals full_send_queue)
  myco_test(${test} LAYERS core)
endforeach()
myco_test(write_receipts LAYERS core ${redis_engine_if_built})
myco_test(kept_results LAYERS core ${redis_engine_if_built})
myco_test(call_order LAYERS core)
# The linker cannot redirect calls in a build with link-time optimisation.
if(CMAKE_BUILD_TYPE STREQUAL "Debug" AND LINUX)
  myco_test(operation_memory LAYERS core
    LIBS -Wl,--wrap=myco_alloc,--wrap=myco_realloc,--wrap=myco_free
      -Wl,--wrap=myco_try_alloc,--wrap=myco_try_realloc)
endif()
