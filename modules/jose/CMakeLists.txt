myco_module(jose OWN_PACKAGE SOURCES module.c LIBS PkgConfig::MYCO_CJOSE OpenSSL::Crypto PkgConfig::MYCO_LUA)
# The module calls no function of the C library, but Debian requires every shared object to be linked with it.
target_link_libraries(myco_module_jose PRIVATE -Wl,--push-state,--no-as-needed,-lc,--pop-state)
