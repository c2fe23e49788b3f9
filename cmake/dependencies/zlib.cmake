library(ARCHIVE zlib NOTICES LICENSE)
install_files(include zlib.h zconf.h)
compile(STATIC z FILES *.c OPTIONS -DHAVE_UNISTD_H)
pkg_config(zlib LIBS -lz)
