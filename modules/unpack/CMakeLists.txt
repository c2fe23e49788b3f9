myco_module(unpack SOURCES module.c xz.c bzip2.c LIBS PkgConfig::MYCO_LZMA BZip2::BZip2 PkgConfig::MYCO_LUA)
