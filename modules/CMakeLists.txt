# Adds a C module, which is loaded on demand from lib/mycorrizal. Each module links its own copy of the library code
# that it uses, so it depends only on what the host program passes to it.
# The copies do not share global state with the library, except for the allocator (base/module_init.h).
# A module with OWN_PACKAGE gets its own Debian package, so that the library's package does not need its dependencies.
# A module with RECORDS can include the headers of the record engine (workflow/).
function(myco_module name)
  cmake_parse_arguments(ARG "OWN_PACKAGE;RECORDS" "" "SOURCES;LIBS" ${ARGN})
  add_library(myco_module_${name} MODULE ${ARG_SOURCES} ${PROJECT_SOURCE_DIR}/modules/module_init.c)
  target_include_directories(myco_module_${name} PRIVATE ${PROJECT_SOURCE_DIR}/modules
    $<TARGET_PROPERTY:myco_node,INTERFACE_INCLUDE_DIRECTORIES>)
  if(ARG_RECORDS)
    target_include_directories(myco_module_${name} PRIVATE $<TARGET_PROPERTY:myco_record_lua,INTERFACE_INCLUDE_DIRECTORIES>)
  endif()
  target_link_libraries(myco_module_${name} PRIVATE myco_warnings myco_parts ${ARG_LIBS})
  if(APPLE)
    target_link_options(myco_module_${name} PRIVATE LINKER:-dead_strip LINKER:-dead_strip_dylibs)
  elseif(NOT WIN32)
    # Lua unloads its modules when a state closes, but their threads and the exit handlers of their libraries may remain.
    target_link_options(myco_module_${name} PRIVATE LINKER:--exclude-libs,ALL LINKER:--as-needed LINKER:-z,nodelete)
  endif()
  set_target_properties(myco_module_${name} PROPERTIES PREFIX "" OUTPUT_NAME ${name}
    LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/lib/mycorrizal)
  set(component mycorrizal_library)
  if(ARG_OWN_PACKAGE)
    string(MAKE_C_IDENTIFIER mycorrizal_${name} component)
    set_property(GLOBAL APPEND PROPERTY MYCO_PACKAGED_MODULES ${name})
  endif()
  install(TARGETS myco_module_${name} DESTINATION ${CMAKE_INSTALL_LIBDIR}/mycorrizal COMPONENT ${component})
  add_dependencies(myco_installed myco_module_${name})
endfunction()

# The shared library loads the built-in modules from files, so they are always built and installed with it.
get_property(builtin_modules GLOBAL PROPERTY MYCO_BUILTIN_MODULES)
foreach(module ${builtin_modules})
  get_property(layers GLOBAL PROPERTY MYCO_LAYERS_OF_${module})
  list(TRANSFORM layers PREPEND myco_)
  myco_module(${module} LIBS ${layers})
  if(LINUX AND PROJECT_IS_TOP_LEVEL AND NOT MYCO_SANITIZE) # The link fails if the module pulls in the library's Lua state or node.
    target_link_options(myco_module_${module} PRIVATE LINKER:--no-undefined)
  endif()
  add_dependencies(myco_shared myco_module_${module})
  install(TARGETS myco_module_${module} DESTINATION ${CMAKE_INSTALL_LIBDIR}/mycorrizal COMPONENT rock EXCLUDE_FROM_ALL)
endforeach()
if(NOT MYCO_MODULES)
  return()
endif()

add_subdirectory(connectors/sql)
add_subdirectory(redis) # Contains two modules, and tests their options itself.
foreach(directory s3 s3-libs3 curl http jose nats parquet unpack xml connectors/postgres connectors/sqlite connectors/mysql
    connectors/kafka connectors/s3)
  cmake_path(GET directory FILENAME name)
  string(MAKE_C_IDENTIFIER ${name} id)
  string(TOUPPER ${id} id)
  if(MYCO_BUILD_${id})
    add_subdirectory(${directory})
  endif()
endforeach()
