# The module is part of the library's package, which already depends on libcurl for S3.
myco_module(curl SOURCES module.c session.c url.c LIBS PkgConfig::MYCO_CURL PkgConfig::MYCO_LUA)
# A name lookup that timed out keeps running on a thread of libcurl, so the code must stay loaded.
target_link_options(myco_module_curl PRIVATE LINKER:-z,nodelete)
