# The replicated log, in a dedicated small simulator (log_cluster*.c) with virtual time.
foreach(name log_basics log_disk log_snapshot log_member log_failover log_figure8 log_guard log_chaos log_tail log_faults
    log_files log_errors commands)
  myco_test(${name} LAYERS consensus SOURCES test/consensus/log_cluster.c test/consensus/log_cluster_disk.c)
endforeach()
# The replicated log on both implementations of env/: libuv and the simulator.
myco_test(log_uv LAYERS consensus)
myco_test(log_sim LAYERS consensus)
myco_test(failed_sync LAYERS consensus)
myco_test(raft_heap LINUX_ONLY "it needs the priorities of constructors, and fork()" LAYERS consensus
  SOURCES test/consensus/log_cluster.c test/consensus/log_cluster_disk.c)
myco_test(raft_memory LAYERS consensus LIBS PkgConfig::MYCO_RAFT)

# Not a test: scripts/bench/batching builds and runs it.
if(TARGET myco_consensus)
  add_executable(bench_batching EXCLUDE_FROM_ALL ${PROJECT_SOURCE_DIR}/scripts/bench/batching.c)
  target_link_libraries(bench_batching PRIVATE myco_consensus myco_warnings)
  myco_test_objects(bench_batching consensus)
endif()
