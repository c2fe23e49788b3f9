myco_module(mysql OWN_PACKAGE
  SOURCES module.c session.c encode_value.c decode_value.c ../worker_thread.c
    binlog_events.c binlog_json.c binlog_module.c binlog_rows.c binlog_values.c
  LIBS myco_sql PkgConfig::MYCO_MARIADB PkgConfig::MYCO_ZLIB PkgConfig::MYCO_LUA Threads::Threads)
# Lua unloads what it loaded when its state is closed; a session's thread may still end then.
target_link_options(myco_module_mysql PRIVATE LINKER:-z,nodelete)
