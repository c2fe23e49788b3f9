# Records on their way: parsers, the batch, steps, writers. No I/O, and no Lua, so that it can be fuzzed and measured by itself.
file(GLOB record_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/record CONFIGURE_DEPENDS record/*.c)
myco_layer(record SOURCES ${record_sources} NEEDS base LIBS m PkgConfig::MYCO_ZLIB PkgConfig::MYCO_ZSTD)

# Many processors of Intel decode a jump anew each time when it touches the end of 32 bytes. That costs the short loops here an eighth
# of their time; the assembler can keep jumps away from there.
include(CheckCCompilerFlag)
if(CMAKE_BUILD_TYPE STREQUAL "Release" AND CMAKE_C_COMPILER_ID STREQUAL "GNU")
  check_c_compiler_flag(-Wa,-mbranches-within-32B-boundaries MYCO_CAN_PLACE_JUMPS)
  target_compile_options(myco_record PRIVATE $<$<BOOL:${MYCO_CAN_PLACE_JUMPS}>:-Wa$<COMMA>-mbranches-within-32B-boundaries>)
endif()
