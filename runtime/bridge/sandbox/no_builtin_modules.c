/* The empty tables of the shared library, which loads all modules from files. The programs and the
 * static library link generated tables instead of this file (cmake/Library.cmake). */
#include "sandbox/lua_files.h"
#include "sandbox/module_loader.h"

const struct myco_builtin_module myco__builtin_modules[] = {{0}};

const struct myco_lua_archive myco__lua_modules = {.files = (const struct myco_lua_file[]){{0}}};
