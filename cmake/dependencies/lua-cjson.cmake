# Only the demo and some specs need lua-cjson.
library(ARCHIVE lua-cjson NEEDS lua NOTICES LICENSE)
compile(LUA_MODULE cjson FILES lua_cjson.c strbuf.c fpconv.c OPTIONS -fgnu89-inline -DNDEBUG PACKAGES lua5.4)
