myco_module(kafka OWN_PACKAGE SOURCES module.c client.c messages.c draft.c debezium_read.c debezium_values.c
  debezium_write.c ../worker_thread.c
  LIBS PkgConfig::MYCO_RDKAFKA PkgConfig::MYCO_LUA Threads::Threads)
# Lua unloads what it loaded when its state is closed; a client's threads may still end then.
target_link_options(myco_module_kafka PRIVATE LINKER:-z,nodelete)
