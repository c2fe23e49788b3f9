myco_module(http
  SOURCES module.c server.c thread.c connection.c websocket_frames.c websocket.c exchange.c route.c request_head.c request_body.c response.c ../listener/certificate.c
  LIBS PkgConfig::MYCO_WEBSOCKETS PkgConfig::MYCO_LUA OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
# Lua unloads what it loaded when its state is closed; a server's thread may still send its last answers then.
target_link_options(myco_module_http PRIVATE LINKER:-z,nodelete)
