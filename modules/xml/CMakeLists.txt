myco_module(xml SOURCES module.c LIBS PkgConfig::MYCO_EXPAT PkgConfig::MYCO_LUA)
# Debian requires every shared object to be linked with the C library, even if the compiler inlines all calls to it.
target_link_libraries(myco_module_xml PRIVATE -Wl,--push-state,--no-as-needed,-lc,--pop-state)
