# Tests the source files of the `mycorrizal` program against a fake node.
if(TARGET myco_node AND TARGET myco_bridge)
  myco_test(host_cli LAYERS base
    SOURCES ${CMAKE_CURRENT_SOURCE_DIR}/cli/run.c ${CMAKE_CURRENT_SOURCE_DIR}/cli/options.c
            ${CMAKE_CURRENT_SOURCE_DIR}/cli/command.c
            ${CMAKE_CURRENT_SOURCE_DIR}/cli/environment_variables.c ${CMAKE_CURRENT_SOURCE_DIR}/node/join_option_syntax.c)
  target_include_directories(test_host_cli PRIVATE
    $<TARGET_PROPERTY:myco_cli,INTERFACE_INCLUDE_DIRECTORIES>)
endif()

if(WIN32)
  myco_test(named_pipe LAYERS base)
endif()
