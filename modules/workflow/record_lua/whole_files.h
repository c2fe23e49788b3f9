/* The functions of the module mycorrizal.record that move a whole file into or out of a field. */
#pragma once

#include <lua.h>

void myco__register_whole_file_functions(lua_State *L); /* Adds them to the table on top. */
