pkg_check_modules(MYCO_MARIADB REQUIRED IMPORTED_TARGET libmariadb)
myco_module(mysql SOURCES module.c session.c encode_value.c decode_value.c ../worker_thread.c ../sql/rows.c ../sql/merge_changes.c ../sql/exact_number.c ../sql/result_page.c
  LIBS PkgConfig::MYCO_MARIADB PkgConfig::MYCO_LUA Threads::Threads)
# Lua unloads what it loaded when its state is closed; a session's thread may still end then.
target_link_options(myco_module_mysql PRIVATE LINKER:-z,nodelete)
