/* Text functions of the Lua module mycorrizal.record, for connectors that assemble records from lines. */
#ifndef MYCO_BRIDGE_BIND_RECORD_TEXT_H
#define MYCO_BRIDGE_BIND_RECORD_TEXT_H

#include <lua.h>

/* Adds regex(), quote() and input() to the table on top of the stack. */
void myco__add_record_text(lua_State *L);

#endif
