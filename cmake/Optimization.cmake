# Keeps the core library small in Release builds, by optimising each file according to how often it runs. Compared with
# -O3, -O2 saves an eighth of the code, and -Os a quarter. The paths are relative to runtime/.

# -O3: calls that the caller's own thread completes in a few hundred instructions.
set(MYCO_SOURCES_PER_LOCAL_CALL
  "base/hash" "env/quick_clock" "store/(key_range|table|write_)" "core/serve/(atomic_update|direct_|scan)"
  "core/client/direct_calls" "node/api/(cancel|deep_copy|key|scan)")
# -O2: other code that runs for every key, message or log record. All remaining files get -Os.
set(MYCO_SOURCES_PER_OPERATION
  "base/(buf|compress|err|heap|json|map|mem|metric|parse_units|utf8|value_buffers|varint)"
  "platform/([a-z]+/)?(clock|file\\.|sigpipe|socket|text|thread\\.|wakeup)"
  "(env|wire|net|route|store|stream|pubsub|jobs)/" "core/(client|engine|pubsub|serve|stream)/" "core/message_dispatch"
  "core/common/(peers|publish)" "core/outbox/transaction" "core/replication/replicas"
  "core/jobs/(job_|operations|requests|shard_index|stored_)" "node/api/job_"
  "node/loop_queue" "node/api/(async_call|batch|blocking_call|direct_call|publish|redis|stream_publish)")
# -Os: files in those directories that run only now and then, for example for a new connection, or that mostly wait for
# the disk, OpenSSL or the host's callbacks.
set(MYCO_SOURCES_RARELY_RUN
  ".*invariants" "wire/feature" "net/(accept_|call_connections|cert_|enrol|gossip_key|peer\\.|refuse|tls\\.)"
  "route/(detour|flow_control|path_switch|session|topology_links)" "wire/link_frames" "env/(file_ops|uv_disk)"
  "store/journal_(loss_check|recover|scrub|segment|snapshot|spill)" "store/shard_fence_epochs"
  "store/shard_(compare|full_sync|large_write|members|partial_copy|recover|snapshot|state_codec|streaming_snapshot)"
  "stream/(consumer_group_codec|segment_file)"
  "pubsub/(drain|fences|lost_messages|remote_subscriptions|slow_subscribers)"
  "core/pubsub/(queue_policy|service_|topics_policy)"
  "core/serve/(defragment|eviction_policy|fencing|hooks|load_leases|maintenance|memory_pressure|trace|write_behind)"
  "core/client/(hooks|recent_failures|septa|timeout_reason|watch|write_behind)"
  "core/stream/(compaction|dead_letters|erasure|inspect|maintenance|missing_segments|open|partition_rebuild|scrub)"
  "core/stream/segment_(deletion|files|handover|reads|size|upload)"
  "core/stream/(delete_and_purge|removed_ids|segments\\.|subject_index_build|unsealed_copy)"
  "core/stream/(group_persistence|hooks|message_ttl|query|trim_and_retention)")

# Every local get uses the thread-local variables of these files. The initial-exec model would be fastest, but dlopen() then
# fails once glibc's small reserve is used up. TLS descriptors, which ARM64 has by default, cost three more instructions.
# Before glibc 2.40, a thread's first use of a descriptor can overwrite vector registers, so these files must use none.
set(MYCO_SOURCES_WITH_FAST_TLS base/value_buffers.c store/table_reclaim.c)
if(LINUX AND CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  include(CheckCompilerFlag)
  check_compiler_flag(C -mtls-dialect=gnu2 MYCO_HAVE_TLS_DESCRIPTORS)
endif()

function(myco_optimize)
  list(JOIN MYCO_SOURCES_PER_LOCAL_CALL "|" per_local_call)
  list(JOIN MYCO_SOURCES_PER_OPERATION "|" per_operation)
  foreach(source ${ARGN})
    set(level -Os)
    if(source MATCHES "^(${per_local_call})")
      set(level -O3)
    elseif(source MATCHES "^(${per_operation})")
      set(level -O2)
    endif()
    foreach(rarely_run ${MYCO_SOURCES_RARELY_RUN}) # A regular expression of CMake has at most nine groups.
      if(source MATCHES "^${rarely_run}")
        set(level -Os)
      endif()
    endforeach()
    if(level STREQUAL "-O2" AND CMAKE_C_COMPILER_ID STREQUAL "GNU") # Padding is 3 % of this code. Loops stay aligned.
      list(APPEND level -fno-align-functions -fno-align-jumps)
    endif()
    if(level STREQUAL "-O3" AND LINUX)
      list(APPEND level -fno-plt ${MYCO_LOCAL_CALL_FLAGS})
    endif()
    if(MYCO_HAVE_TLS_DESCRIPTORS AND source IN_LIST MYCO_SOURCES_WITH_FAST_TLS)
      set_property(SOURCE ${source} APPEND PROPERTY COMPILE_OPTIONS -mtls-dialect=gnu2 -mgeneral-regs-only -fno-lto -fno-plt
        -DCK_PR_DISABLE_DOUBLE)
    endif()
    # With a section for each function, the shared library can omit those that only the programs call.
    set_property(SOURCE ${source} APPEND PROPERTY COMPILE_OPTIONS "$<$<CONFIG:Release>:${level}>"
      $<$<CONFIG:Release>:-ffunction-sections>)
  endforeach()
endfunction()
