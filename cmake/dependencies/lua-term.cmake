# The C part of lua-term, which busted needs. It is not part of the product.
library(ARCHIVE lua-term NEEDS lua NOTICES COPYING)
compile(LUA_MODULE term/core FILES core.c PACKAGES lua5.4)
