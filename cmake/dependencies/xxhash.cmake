library(ARCHIVE "xx[hH]ash" NOTICES LICENSE)
install_files(include xxhash.h)
compile(STATIC xxhash FILES xxhash.c)
pkg_config(libxxhash LIBS -lxxhash)
