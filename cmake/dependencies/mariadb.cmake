# MariaDB Connector/C, from its own archive or the server's. It is a shared library, because its licence is the LGPL.
library(ARCHIVE "mariadb(-connector-c)?" NEEDS openssl zlib NOTICES COPYING.LIB libmariadb/COPYING.LIB)
if(EXISTS ${source}/libmariadb/libmariadb)
  string(APPEND source /libmariadb)
endif()
# On Windows, it would look in the working directory for a plugin that the server names.
patch(libmariadb/ma_client_plugin.c.in [[p \? p : "", p \? ("[^"]*") : ""]] "p ? p : \"${program_files}/MariaDB/lib/plugin\", \\1")
set(built_in CACHING_SHA2_PASSWORD SHA256_PASSWORD CLIENT_ED25519 MYSQL_CLEAR_PASSWORD PVIO_SHMEM)
list(TRANSFORM built_in REPLACE ".+" "-DCLIENT_PLUGIN_\\0=STATIC")
set(unused DIALOG PARSEC AUTH_GSSAPI_CLIENT REMOTE_IO ZSTD)
list(TRANSFORM unused REPLACE ".+" "-DCLIENT_PLUGIN_\\0=OFF")
cmake_project(${source} -DWITH_SSL=OPENSSL -DOPENSSL_ROOT_DIR=${PREFIX} -DWITH_EXTERNAL_ZLIB=ON -DWITH_CURL=OFF -DWITH_UNIT_TESTS=OFF
  -DINSTALL_LIBDIR=lib -DCMAKE_COMPILE_WARNING_AS_ERROR=OFF ${built_in} ${unused})
if(windows)
  file(RENAME ${PREFIX}/lib/libmariadb.dll ${PREFIX}/bin/libmariadb.dll)
  file(COPY_FILE ${binary}/libmariadb/liblibmariadb.dll.a ${PREFIX}/lib/libmariadb.dll.a)
endif()
pkg_config(libmariadb CFLAGS "-I\${prefix}/include/mariadb" LIBS -lmariadb)
