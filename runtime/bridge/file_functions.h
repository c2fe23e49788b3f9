/* Lua's file functions, implemented with platform/file.h. On Windows, Lua's own use the ANSI code
 * page, translate line ends, fail on long paths, and prevent an open file from being renamed. */
#pragma once

#include <lua.h>

/* Like luaL_loadfilex(), but `path` cannot be NULL. */
int myco__load_file(lua_State *L, const char *path, const char *mode);

/* Replaces each function of the standard library that takes a path, and os.getenv(). The library's
 * Lua files must already be registered. */
void myco__replace_file_functions(lua_State *L);
