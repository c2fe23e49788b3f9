# libduckdb is not needed to build this module. duckdb_api.c loads it on first use.
myco_module(parquet RECORDS
  SOURCES module.c column_set.c column_type.c duckdb_api.c encoder.c footer.c json_output.c reader.c scalar.c
    spool.c infer_schema.c writer.c ../connectors/worker_thread.c
  LIBS PkgConfig::MYCO_LUA Threads::Threads ${CMAKE_DL_LIBS})
# The build tree uses the library that scripts/tools/duckdb installs. The link is not installed or packaged.
file(MAKE_DIRECTORY ${PROJECT_BINARY_DIR}/lib/mycorrizal)
file(CREATE_LINK ${PROJECT_SOURCE_DIR}/build/duckdb ${PROJECT_BINARY_DIR}/lib/mycorrizal/duckdb SYMBOLIC)
