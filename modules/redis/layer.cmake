# The parts of the Redis module that need no further library: see README.md.
function(myco_redis_layer folder)
  file(GLOB sources RELATIVE ${CMAKE_CURRENT_LIST_DIR}/${folder} CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/${folder}/*.c)
  myco_layer(redis_${folder} FOLDER ../modules/redis/${folder} SOURCES ${sources} ${ARGN})
  target_include_directories(myco_redis_${folder} PUBLIC ${PROJECT_SOURCE_DIR}/modules)
endfunction()
myco_redis_layer(formats NEEDS base)
myco_redis_layer(engine NEEDS redis_formats core LIBS m)
myco_redis_layer(rdb NEEDS redis_formats LIBS PkgConfig::MYCO_LUA)
# For sandbox/lua_numbers.h, which is all inline, so the module need not link the sandbox.
target_include_directories(myco_redis_rdb PRIVATE ${PROJECT_SOURCE_DIR}/runtime/bridge)
myco_builtin_module(redis-engine LAYERS redis_engine redis_formats ENTRIES redis_engine_entry)
myco_builtin_module(rdb LAYERS redis_rdb redis_formats ENTRIES luaopen_rdb)

# One macro for each function that the engine imports by name (engine/imports.h).
set(imported ${PROJECT_SOURCE_DIR}/runtime/core/engine/layer_functions.h)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${imported})
file(READ ${imported} text)
string(REGEX MATCHALL "X\\(myco_[a-z0-9_]+\\)" macros "${text}")
list(TRANSFORM macros REPLACE "X\\((.+)\\)" "#define \\1(...) redis_core.\\1(__VA_ARGS__)\n")
string(CONCAT macros ${macros})
file(CONFIGURE OUTPUT ${PROJECT_BINARY_DIR}/layers/redis_engine/import_macros.h CONTENT "${macros}")
