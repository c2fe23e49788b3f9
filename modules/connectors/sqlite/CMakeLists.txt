pkg_check_modules(MYCO_SQLITE REQUIRED IMPORTED_TARGET sqlite3)
myco_module(sqlite SOURCES module.c database.c decode_rows.c encode_value.c ../sql/rows.c ../sql/merge_changes.c ../sql/exact_number.c ../sql/result_page.c
  LIBS PkgConfig::MYCO_SQLITE PkgConfig::MYCO_LUA Threads::Threads)
# Lua unloads what it loaded when its state is closed; a database's thread may still close its file then.
target_link_options(myco_module_sqlite PRIVATE LINKER:-z,nodelete)
