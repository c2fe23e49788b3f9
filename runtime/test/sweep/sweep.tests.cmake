# The failure sweeps (sweep.h). They identify call sites by frame pointers, and replace functions of a 64-bit glibc.
set(sweeps sweep_memory sweep_memory_cluster sweep_calls sweep_calls_cluster)
if(MYCO_SANITIZE)
  return()
endif()
if(NOT CMAKE_BUILD_TYPE STREQUAL "Debug" OR NOT CMAKE_LIBRARY_ARCHITECTURE MATCHES "64-linux-gnu$" OR CMAKE_CROSSCOMPILING
   OR MYCO_GENERIC_POSIX)
  foreach(test ${sweeps}) # spec/groups.lua needs tests of these names.
    myco_skip_test(${test} "the sweeps need the debug build for a 64-bit Linux")
  endforeach()
  return()
endif()
set(sweep_sources fault.c scenario.c steps.c sweep.c system_calls.c unsynced_writes.c)
list(TRANSFORM sweep_sources PREPEND ${CMAKE_CURRENT_LIST_DIR}/)
foreach(test ${sweeps})
  myco_test(${test} LAYERS node LIBS PkgConfig::MYCO_LUA SOURCES ${sweep_sources})
  target_compile_definitions(test_${test} PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua")
  set_tests_properties(c/${test} PROPERTIES TIMEOUT 1800)
endforeach()
