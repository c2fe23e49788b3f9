# The code that the PostgreSQL, MySQL and SQLite connectors share.
add_library(myco_sql OBJECT EXCLUDE_FROM_ALL rows.c column_type.c change_list.c merge_changes.c exact_number.c result_page.c)
target_include_directories(myco_sql PRIVATE ${PROJECT_SOURCE_DIR}/modules
  $<TARGET_PROPERTY:myco_record_lua,INTERFACE_INCLUDE_DIRECTORIES>)
target_link_libraries(myco_sql PRIVATE myco_warnings PkgConfig::MYCO_LUA)
