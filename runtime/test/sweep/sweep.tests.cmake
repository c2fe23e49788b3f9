# The failure sweeps (sweep.h). They identify call sites by frame pointers, and replace functions of a 64-bit glibc.
if(NOT CMAKE_BUILD_TYPE STREQUAL "Debug" OR NOT CMAKE_LIBRARY_ARCHITECTURE MATCHES "64-linux-gnu$" OR CMAKE_CROSSCOMPILING
   OR MYCO_GENERIC_POSIX OR MYCO_SANITIZE)
  if(NOT MYCO_SANITIZE) # spec/groups.lua needs a test of this name.
    myco_skip_test(sweep_unsupported "the sweeps need the debug build for a 64-bit Linux")
  endif()
  return()
endif()
set(sweep_sources fault.c scenario.c steps.c sweep.c system_calls.c unsynced_writes.c)
list(TRANSFORM sweep_sources PREPEND ${CMAKE_CURRENT_LIST_DIR}/)
foreach(test sweep_memory sweep_memory_cluster sweep_calls sweep_calls_cluster)
  myco_test(${test} LAYERS node LIBS PkgConfig::MYCO_LUA SOURCES ${sweep_sources})
  target_compile_definitions(test_${test} PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua")
  set_tests_properties(c/${test} PROPERTIES TIMEOUT 1800)
endforeach()
