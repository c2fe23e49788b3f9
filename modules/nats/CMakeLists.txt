myco_module(nats
  SOURCES module.c server.c talk.c publish.c keep.c keys.c deliver.c stall.c headers.c ../door/door.c
    ../door/client.c ../door/tls.c ../http/certificate.c
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_LUA OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
# Lua unloads what it loaded when its state is closed; the loop may still close sockets then.
target_link_options(myco_module_nats PRIVATE LINKER:-z,nodelete)
