# The data path under faults, on three simulated nodes (data_kit.h).
foreach(test group_lifecycle messaging stream_limits segment_repair loader_stages write_behind_faults outbox_limits)
  myco_test(${test} LAYERS core)
endforeach()
