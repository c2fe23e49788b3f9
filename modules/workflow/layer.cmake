# The native module `record`. runtime/CMakeLists.txt includes this file, so FOLDER is relative to runtime/.

# The engine has no I/O and no Lua, so that it can be fuzzed and measured alone.
file(GLOB sources RELATIVE ${CMAKE_CURRENT_LIST_DIR}/record CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/record/*.c)
myco_layer(record FOLDER ../modules/workflow/record SOURCES ${sources} NEEDS base LIBS m)

file(GLOB_RECURSE sources RELATIVE ${CMAKE_CURRENT_LIST_DIR}/record_lua CONFIGURE_DEPENDS
  ${CMAKE_CURRENT_LIST_DIR}/record_lua/*.c)
myco_layer(record_lua FOLDER ../modules/workflow/record_lua SOURCES ${sources} NEEDS record bridge)

myco_builtin_module(record LAYERS record record_lua ENTRIES luaopen_record)

# Many Intel processors do not cache a decoded jump that touches a 32-byte boundary. That costs the engine's short loops an
# eighth of their time, so the assembler keeps jumps away from those boundaries.
include(CheckCCompilerFlag)
if(CMAKE_BUILD_TYPE STREQUAL "Release" AND CMAKE_C_COMPILER_ID STREQUAL "GNU")
  check_c_compiler_flag(-Wa,-mbranches-within-32B-boundaries MYCO_CAN_PLACE_JUMPS)
  target_compile_options(myco_record PRIVATE $<$<BOOL:${MYCO_CAN_PLACE_JUMPS}>:-Wa$<COMMA>-mbranches-within-32B-boundaries>)
endif()

myco_module_commands(workflow_run workflow_try workflow_verify workflow_resync workflow_finish workflow_check
  workflow_test workflow_new workflow_apply workflow_list workflow_export new_connector)
