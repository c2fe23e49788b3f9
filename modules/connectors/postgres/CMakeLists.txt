pkg_check_modules(MYCO_PQ REQUIRED IMPORTED_TARGET libpq)
myco_module(postgres SOURCES module.c session.c encode_value.c decode_value.c changes.c changes_table.c changes_initial_copy.c changes_row.c
  ../sql/rows.c ../sql/merge_changes.c ../sql/exact_number.c ../sql/result_page.c LIBS PkgConfig::MYCO_PQ PkgConfig::MYCO_LUA)
