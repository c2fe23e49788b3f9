foreach(name policies lua_state file_functions)
  myco_test(${name} LAYERS node LIBS PkgConfig::MYCO_LUA)
  if(TARGET test_${name})
    target_compile_definitions(test_${name} PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua"
      SCRIPT="${CMAKE_CURRENT_LIST_DIR}/${name}.lua")
  endif()
endforeach()
