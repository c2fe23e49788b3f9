# Modules in C: loaded on demand from lib/mycorrizal, each with copies of its own of what it uses of
# the library, so that it needs nothing of the host but what it is given.
function(myco_module name)
  cmake_parse_arguments(ARG "" "" "SOURCES;LIBS" ${ARGN})
  add_library(myco_module_${name} MODULE ${ARG_SOURCES})
  target_include_directories(myco_module_${name} PRIVATE ${PROJECT_SOURCE_DIR}/modules
    $<TARGET_PROPERTY:myco_node,INTERFACE_INCLUDE_DIRECTORIES>)
  target_link_libraries(myco_module_${name} PRIVATE myco_warnings myco_parts ${ARG_LIBS})
  target_link_options(myco_module_${name} PRIVATE LINKER:--exclude-libs,ALL LINKER:--as-needed)
  set_target_properties(myco_module_${name} PROPERTIES PREFIX "" OUTPUT_NAME ${name}
    LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/lib/mycorrizal)
  install(TARGETS myco_module_${name} DESTINATION ${CMAKE_INSTALL_LIBDIR}/mycorrizal
    COMPONENT mycorrizal_library)
  add_dependencies(myco_installed myco_module_${name})
endfunction()

add_subdirectory(s3)
add_subdirectory(s3-libs3)
add_subdirectory(http)
add_subdirectory(redis)
add_subdirectory(nats)
add_subdirectory(unpack)
add_subdirectory(connectors/postgres)
add_subdirectory(connectors/sqlite)
add_subdirectory(connectors/mysql)
add_subdirectory(connectors/kafka)
add_subdirectory(connectors/s3)
