myco_module(http
  SOURCES module.c server.c thread.c socket.c connection.c websocket_frames.c websocket.c exchange.c route.c request_head.c request_body.c response.c ../listener/tls.c ../listener/certificate_reload.c
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_LUA OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
