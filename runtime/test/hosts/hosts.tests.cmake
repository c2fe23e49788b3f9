# Programs that use the shared library as a user's program would. Each run gets an empty data directory.
if(CMAKE_CROSSCOMPILING OR MYCO_SANITIZE OR NOT LINUX) # scripts/ports has hosts for Windows.
  return() # These hosts use libraries and interpreters of the build machine, without a sanitizer.
endif()

function(myco_host_test name)
  set(data ${CMAKE_CURRENT_BINARY_DIR}/${name}.myco)
  add_test(NAME c/${name} COMMAND sh -c "rm -rf \"$0\" && exec \"$@\" \"$0\" \"${PROJECT_SOURCE_DIR}/lua\"" ${data} ${ARGN})
  set_tests_properties(c/${name} PROPERTIES TIMEOUT 120)
endfunction()

function(myco_host name source)
  add_executable(test_${name} ${CMAKE_CURRENT_LIST_DIR}/${source})
  target_include_directories(test_${name} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/test)
  target_link_libraries(test_${name} PRIVATE ${ARGN} myco_shared myco_warnings)
  target_compile_definitions(test_${name} PRIVATE SCRIPT="${CMAKE_CURRENT_LIST_DIR}/probe.lua")
  myco_host_test(${name} $<TARGET_FILE:test_${name}>)
endfunction()

foreach(lua lua5.1 luajit)
  string(REPLACE "." "" name ${lua})
  pkg_check_modules(HOST_${name} QUIET IMPORTED_TARGET ${lua})
  if(NOT HOST_${name}_FOUND)
    myco_skip_test(host_${name} "${lua} is not installed: run scripts/setup")
    continue()
  endif()
  myco_host(host_${name}_exported other_lua.c PkgConfig::HOST_${name})
  target_compile_definitions(test_host_${name}_exported PRIVATE EXPECT_REFUSAL)

  list(GET HOST_${name}_LIBRARIES 0 library)
  myco_host(host_${name}_hidden other_lua.c -l:lib${library}.a m ${CMAKE_DL_LIBS})
  target_include_directories(test_host_${name}_hidden SYSTEM PRIVATE ${HOST_${name}_INCLUDE_DIRS})
  target_link_options(test_host_${name}_hidden PRIVATE LINKER:--exclude-libs,ALL)
endforeach()

myco_host(host_threads threads_host.c PkgConfig::MYCO_MSGPACK Threads::Threads)
myco_host(host_process process_host.c PkgConfig::MYCO_MSGPACK Threads::Threads OpenSSL::Crypto)
foreach(test test_host_threads test_host_process) # Their subjects, pthread_cancel() and fork(), are POSIX's.
  target_link_libraries(${test} PRIVATE myco_platform)
  myco_test_objects(${test} platform)
  target_compile_definitions(${test} PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua" MYCO_PROGRAM="$<TARGET_FILE:mycorrizal>")
endforeach()
add_dependencies(test_host_process mycorrizal)

add_executable(test_host_dlclose ${CMAKE_CURRENT_LIST_DIR}/dlclose_host.c)
target_include_directories(test_host_dlclose PRIVATE test include)
target_link_libraries(test_host_dlclose PRIVATE myco_warnings ${CMAKE_DL_LIBS})
target_compile_definitions(test_host_dlclose PRIVATE LIBRARY="$<TARGET_FILE:myco_shared>")
add_dependencies(test_host_dlclose myco_shared)
myco_host_test(host_dlclose $<TARGET_FILE:test_host_dlclose>)

find_program(HOST_PYTHON python3)
if(HOST_PYTHON)
  myco_host_test(host_ctypes ${HOST_PYTHON} ${CMAKE_CURRENT_LIST_DIR}/ctypes_host.py $<TARGET_FILE:myco_shared>)
else()
  myco_skip_test(host_ctypes "python3 is not installed: run scripts/setup")
endif()

# The project does not enable C++ in CMake, so the test itself compiles the program.
find_program(HOST_CXX NAMES c++ g++ clang++)
if(HOST_CXX)
  set(program ${CMAKE_CURRENT_BINARY_DIR}/host_cxx)
  myco_host_test(host_cxx sh -c "\"$0\" -std=c++11 -Wall -Wextra -Werror -pedantic \"$1\" \"-I$2\" \"-L$3\" \"-Wl,-rpath,$3\" \
-lmycorrizal -o \"$4\" && exec \"$4\" \"$5\" \"$6\""
    ${HOST_CXX} ${CMAKE_CURRENT_LIST_DIR}/cxx_host.cpp ${PROJECT_SOURCE_DIR}/runtime/include $<TARGET_FILE_DIR:myco_shared> ${program})
else()
  myco_skip_test(host_cxx "no C++ compiler is installed: run scripts/setup")
endif()
