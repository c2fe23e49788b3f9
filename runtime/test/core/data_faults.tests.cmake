# The data path under faults, on three simulated nodes (data_kit.h).
foreach(test group_lifecycle messaging)
  myco_test(${test} LAYERS core)
endforeach()
