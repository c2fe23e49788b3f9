# Short scenarios on three simulated nodes (scenario_kit.h).
foreach(test write_behind_upgrade send_queue stream_steps consensus_lag policy_reload policy_without_engine
    reshard_import)
  myco_test(${test} LAYERS core)
endforeach()
myco_test(key_lifecycle LAYERS redis_engine)
