# Tests of calls that the public API rejects.
myco_test(api_rejections LAYERS node)
target_compile_definitions(test_api_rejections PRIVATE MYCO_LUA_DIR="${PROJECT_SOURCE_DIR}/lua")
