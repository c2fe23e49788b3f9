# The Lua of Redis scripts.
library(ARCHIVE "lua5\\.1|lua" VERSION 5.1 NOTICES COPYRIGHT)
install_files(include/lua5.1 src/lua.h src/luaconf.h src/lualib.h src/lauxlib.h)
compile(STATIC lua5.1 FILES src/*.c EXCEPT "luac?|print" OPTIONS -D__USE_MINGW_ANSI_STDIO=1)
pkg_config(lua5.1 CFLAGS "-I\${prefix}/include/lua5.1" LIBS -llua5.1)
