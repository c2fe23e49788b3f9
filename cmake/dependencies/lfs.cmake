# LuaFileSystem, which busted needs. It is not part of the product.
library(ARCHIVE "lua-?filesystem" NEEDS lua NOTICES LICENSE)
compile(LUA_MODULE lfs FILES src/lfs.c PACKAGES lua5.4)
