set(myco_test_timeout 360) # This only detects hangs.
if(CMAKE_CROSSCOMPILING_EMULATOR OR MYCO_COVERAGE OR MYCO_SANITIZE) # These run up to twenty times slower.
  set(myco_test_timeout 2400)
endif()

# Declares a test that cannot run in this build, so that the suite counts it as skipped.
function(myco_skip_test name reason)
  add_test(NAME c/${name} COMMAND ${CMAKE_COMMAND} -E echo "1..0 # SKIP ${reason}")
  set_tests_properties(c/${name} PROPERTIES SKIP_REGULAR_EXPRESSION "SKIP")
endfunction()

# Each test is a program that prints TAP. myco_test(name LAYERS …) builds test_<name>.c in the caller's directory, and
# links it with the named layers and their dependencies. POSIX_ONLY and LINUX_ONLY give the reason why other systems skip
# the test. LINUX_ONLY also excludes MYCO_GENERIC_POSIX.
function(myco_test name)
  cmake_parse_arguments(ARG "" "POSIX_ONLY;LINUX_ONLY" "LAYERS;LIBS;SOURCES" ${ARGN})
  if((ARG_POSIX_ONLY AND WIN32) OR (ARG_LINUX_ONLY AND (MYCO_GENERIC_POSIX OR NOT CMAKE_SYSTEM_NAME STREQUAL "Linux")))
    # scripts/test builds this empty target. It is added last, so that if(TARGET) is false in the lists of tests.
    cmake_language(EVAL CODE "cmake_language(DEFER CALL add_custom_target test_${name})")
    myco_skip_test(${name} "${ARG_POSIX_ONLY}${ARG_LINUX_ONLY}")
    return()
  endif()
  foreach(layer ${ARG_LAYERS})          # Skip the test if one of its layers is not built.
    if(NOT TARGET myco_${layer})
      return()
    endif()
  endforeach()
  add_executable(test_${name} ${CMAKE_CURRENT_LIST_DIR}/test_${name}.c ${ARG_SOURCES})
  target_include_directories(test_${name} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/test)
  foreach(layer ${ARG_LAYERS})
    target_link_libraries(test_${name} PRIVATE myco_${layer})
  endforeach()
  target_link_libraries(test_${name} PRIVATE myco_warnings ${ARG_LIBS})
  myco_test_objects(test_${name} ${ARG_LAYERS})
  if(MYCO_SANITIZE STREQUAL "thread")
    target_sources(test_${name} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/test/tsan_close.c)
  endif()
  add_dependencies(c_tests test_${name})
  add_test(NAME c/${name} COMMAND test_${name})
  set_tests_properties(c/${name} PROPERTIES TIMEOUT ${myco_test_timeout})
endfunction()

add_custom_target(c_tests) # Builds the programs of all myco_test() calls.

# Nearly every test links the whole library. lld does that many times faster than the default linker.
# mold 1.10 is faster still, but for some sizes of the code it hangs, or writes a program that cannot load.
include(CheckLinkerFlag)
if(LINUX)
  check_linker_flag(C -fuse-ld=lld MYCO_HAVE_LLD)
endif()

# Object libraries do not propagate their objects, so this adds those of the layers and their dependencies, once each.
function(myco_test_objects target)
  if(MYCO_HAVE_LLD AND target MATCHES "^(test|fuzz)_")
    target_link_options(${target} PRIVATE -fuse-ld=lld)
  endif()
  if(MYCO_SANITIZE STREQUAL "address" AND target MATCHES "^(test|fuzz)_")
    target_link_options(${target} PRIVATE -no-pie) # Relocations would be a quarter of each program's size.
  endif()
  set(todo ${ARGN})
  set(done "")
  while(todo)
    list(POP_FRONT todo layer)
    if(NOT layer IN_LIST done)
      list(APPEND done ${layer})
      target_sources(${target} PRIVATE $<TARGET_OBJECTS:myco_${layer}>)
      if(layer STREQUAL "env") # Tests may use either implementation of env.
        list(APPEND todo env_sim)
      elseif(layer STREQUAL "redis_engine")
        target_compile_definitions(${target} PRIVATE WITH_REDIS_ENGINE)
      endif()
      get_target_property(libs myco_${layer} INTERFACE_LINK_LIBRARIES)
      foreach(lib ${libs})
        if(lib MATCHES "^myco_(.+)$")
          if(NOT CMAKE_MATCH_1 STREQUAL "warnings")
            list(APPEND todo ${CMAKE_MATCH_1})
          endif()
        endif()
      endforeach()
    endif()
  endwhile()
endfunction()

if(TARGET myco_redis_engine)
  set(redis_engine_if_built redis_engine)
endif()

file(GLOB lists CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/test/*/*.tests.cmake)
if(MYCO_CORE_ONLY)
  list(FILTER lists EXCLUDE REGEX "/test/modules/[^/]+$")
endif()
foreach(list ${lists})
  include(${list})
endforeach()
