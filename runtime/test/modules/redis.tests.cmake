# The module redis' parts that need no socket.
myco_test(redis_crowd LAYERS base SOURCES ${PROJECT_SOURCE_DIR}/modules/redis/batch_delay.c)
if(TARGET test_redis_crowd)
  target_include_directories(test_redis_crowd PRIVATE ${PROJECT_SOURCE_DIR}/modules)
endif()
