# Septa that are deleted while threads use them.
myco_test(api_deletion LAYERS node)
if(TARGET test_api_deletion)
  target_compile_definitions(test_api_deletion PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua")
endif()
