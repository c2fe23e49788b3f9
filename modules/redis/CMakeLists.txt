file(GLOB redis_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *.c)
myco_module(redis
  SOURCES ${redis_sources} ../door/tls.c ../http/certificate.c
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_LUA OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
# Lua unloads what it loaded when its state is closed; the loop may still close sockets then.
target_link_options(myco_module_redis PRIVATE LINKER:-z,nodelete)
