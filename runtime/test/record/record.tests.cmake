file(GLOB tests CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/test_record_*.c)
foreach(test ${tests})
  get_filename_component(name ${test} NAME_WE)
  string(REPLACE "test_" "" name ${name})
  myco_test(${name} LAYERS record)
endforeach()

myco_test(transform_watchdog LINUX_ONLY "it needs fork()" LAYERS record_lua node)

if(TARGET myco_record)
  myco_test(module_allocator LAYERS node)
  add_dependencies(test_module_allocator myco_module_record)
endif()
