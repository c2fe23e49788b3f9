# The HTTP server's parts that need no socket.
set(http_sources "")
foreach(source http/request_head http/request_body http/route http/exchange http/response listener/certificate_reload)
  list(APPEND http_sources ${PROJECT_SOURCE_DIR}/modules/${source}.c)
endforeach()
myco_test(http_read LAYERS base SOURCES ${http_sources} LIBS OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
if(TARGET test_http_read)
  target_include_directories(test_http_read PRIVATE ${PROJECT_SOURCE_DIR}/modules)
endif()

myco_test(listener_fork LINUX_ONLY "it needs the linker's option --wrap" LAYERS base
  SOURCES ${PROJECT_SOURCE_DIR}/modules/listener/tls.c ${PROJECT_SOURCE_DIR}/modules/listener/certificate_reload.c
  LIBS OpenSSL::SSL OpenSSL::Crypto Threads::Threads -Wl,--wrap=myco__defer_fork,--wrap=myco__allow_fork)
if(TARGET test_listener_fork)
  target_include_directories(test_listener_fork PRIVATE ${PROJECT_SOURCE_DIR}/modules)
endif()
