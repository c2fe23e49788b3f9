if(MYCO_BUILD_REDIS)
  file(GLOB redis_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *.c)
  myco_module(redis
    SOURCES ${redis_sources} ../listener/tls.c ../listener/certificate_reload.c
    LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_LUA OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
endif()

# The script engine. It links Lua 5.1 statically and hides its symbols, because the process also contains Lua 5.4.
if(MYCO_BUILD_REDIS_SCRIPTS)
  file(GLOB engine_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS scripting/*.c)
  set(archive ${MYCO_LUA51_ARCHIVE})
  if(LINUX)
    # Debian's archive was compiled for executables, so a module cannot use its references to stdin, stdout and stderr. Our
    # copy refers to the replacements in scripting/sandbox.c instead.
    set(archive ${CMAKE_CURRENT_BINARY_DIR}/liblua5.1.a)
    execute_process(COMMAND ${CMAKE_OBJCOPY} --redefine-sym stdin=engine_stdin --redefine-sym stdout=engine_stdout
      --redefine-sym stderr=engine_stderr ${MYCO_LUA51_ARCHIVE} ${archive} COMMAND_ERROR_IS_FATAL ANY)
  endif()
  myco_module(redis-scripts SOURCES ${engine_sources} LIBS ${archive} m)
  target_include_directories(myco_module_redis-scripts SYSTEM BEFORE PRIVATE ${MYCO_LUA51_INCLUDE_DIRS})
endif()
