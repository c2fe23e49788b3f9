library(ARCHIVE "(lib)?zstd" NOTICES LICENSE)
install_files(include lib/zstd.h lib/zstd_errors.h lib/zdict.h)
compile(STATIC zstd FILES lib/common/*.c lib/compress/*.c lib/decompress/*.[cS] lib/dictBuilder/*.c
  OPTIONS -DZSTD_TRACE=0 -DZSTDLIB_VISIBLE= -DZSTDERRORLIB_VISIBLE= -DZDICTLIB_VISIBLE=)
pkg_config(libzstd LIBS -lzstd)
