# Utilities. This layer uses neither Lua nor libuv, and no I/O or clock except in the log sinks.
file(GLOB base_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/base CONFIGURE_DEPENDS base/*.c)
myco_layer(base SOURCES ${base_sources} NEEDS platform
  LIBS PkgConfig::MYCO_XXHASH PkgConfig::MYCO_ZSTD PkgConfig::MYCO_ZLIB OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
set_source_files_properties(base/installed_path.c PROPERTIES COMPILE_DEFINITIONS "MYCO_PREFIX=\"${CMAKE_INSTALL_PREFIX}\"")
