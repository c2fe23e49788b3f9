# The SDK's replacements for the public functions that share libuv or Lua with the host. See cmake/Sdk.cmake.
myco_layer(sdk APART SOURCES host_lua.c host_uv.c LIBS PkgConfig::MYCO_UV)
