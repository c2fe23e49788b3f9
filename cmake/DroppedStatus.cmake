# With MYCO_CHECK_STATUSES, which only the debug preset sets, GCC warns when a caller drops a status. dropped_status.cc
# describes the rule. Tests, fuzzers and benchmarks are exempt.

option(MYCO_CHECK_STATUSES "Warn when a caller drops a status; needs GCC and its plug-in headers" OFF)
if(NOT MYCO_CHECK_STATUSES)
  return()
endif()

execute_process(COMMAND ${CMAKE_C_COMPILER} -print-file-name=plugin OUTPUT_VARIABLE gcc_plugin_dir
  OUTPUT_STRIP_TRAILING_WHITESPACE)
if(NOT CMAKE_C_COMPILER_ID STREQUAL "GNU" OR NOT EXISTS ${gcc_plugin_dir}/include/gcc-plugin.h)
  message(WARNING "This build does not find dropped statuses, because that needs GCC and its plug-in headers. "
    "On Debian, scripts/setup installs them.")
  return()
endif()

# The plug-in's name has the hash of its source, so that a change to it recompiles every file.
set(source ${CMAKE_CURRENT_LIST_DIR}/dropped_status.cc)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${source})
file(SHA1 ${source} hash)
string(SUBSTRING ${hash} 0 8 hash)
set(plugin ${PROJECT_BINARY_DIR}/dropped_status_${hash}.so)
execute_process(
  COMMAND ${CMAKE_C_COMPILER} -shared -fPIC -fno-rtti -fno-exceptions -isystem ${gcc_plugin_dir}/include dropped_status.cc -o ${plugin}.new
  WORKING_DIRECTORY ${CMAKE_CURRENT_LIST_DIR} COMMAND_ERROR_IS_FATAL ANY)
file(COPY_FILE ${plugin}.new ${plugin} ONLY_IF_DIFFERENT)

set(is_product "$<BOOL:$<FILTER:$<TARGET_PROPERTY:NAME>,EXCLUDE,^(test|fuzz|bench)_>>")
target_compile_options(myco_warnings INTERFACE $<${is_product}:-fplugin=${plugin}>)
