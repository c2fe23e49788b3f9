# The SDK loads no native modules (cmake/Sdk.cmake), so it has these built in. They need no library that the core and the
# s3:// store do not need. runtime/CMakeLists.txt includes this file instead of adding CMakeLists.txt, so paths are relative
# to runtime/. The modules share source files, so they form one layer.
pkg_check_modules(MYCO_CURL REQUIRED IMPORTED_TARGET GLOBAL libcurl)
pkg_check_modules(MYCO_EXPAT REQUIRED IMPORTED_TARGET GLOBAL expat)

function(myco_module name)
  cmake_parse_arguments(ARG "" "" "SOURCES;LIBS" ${ARGN})
  foreach(source ${ARG_SOURCES})
    cmake_path(SET path NORMALIZE ${name}/${source})
    set_property(GLOBAL APPEND PROPERTY MYCO_SDK_SOURCES ${path})
  endforeach()
endfunction()

set(MYCO_BUILD_REDIS TRUE)
foreach(name s3 curl http nats redis)
  add_subdirectory(../modules/${name} modules/${name})
  set(entry luaopen_${name})
  if(name STREQUAL "s3")
    set(entry myco_store_module)
  endif()
  myco_builtin_module(${name} LAYERS sdk_modules ENTRIES ${entry})
endforeach()

get_property(sources GLOBAL PROPERTY MYCO_SDK_SOURCES)
list(REMOVE_DUPLICATES sources)
myco_layer(sdk_modules FOLDER ../modules SOURCES ${sources} NEEDS node LIBS PkgConfig::MYCO_CURL PkgConfig::MYCO_EXPAT)
target_include_directories(myco_sdk_modules PRIVATE ${PROJECT_SOURCE_DIR}/modules)
