myco_module(sqlite SOURCES module.c database.c decode_rows.c encode_value.c
  LIBS myco_sql PkgConfig::MYCO_SQLITE PkgConfig::MYCO_LUA Threads::Threads)
# Lua unloads what it loaded when its state is closed; a database's thread may still close its file then.
target_link_options(myco_module_sqlite PRIVATE LINKER:-z,nodelete)
