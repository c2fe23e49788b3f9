library(ARCHIVE bzip2 NOTICES LICENSE)
install_files(include bzlib.h)
compile(STATIC bz2 FILES blocksort.c huffman.c crctable.c randtable.c compress.c decompress.c bzlib.c)
