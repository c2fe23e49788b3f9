library(ARCHIVE "(lua-)?luv" NEEDS libuv lua NOTICES LICENSE.txt)
install_files(include/luv src/luv.h src/util.h src/lhandle.h src/lreq.h)
compile(${linkage} luv FILES src/luv.c PACKAGES lua5.4 libuv)
pkg_config(lua5.4-luv LIBS -lluv)
