/* A node in a Lua state of the host, on whatever thread that runs. */
#ifndef MYCORRIZAL_LUA_H
#define MYCORRIZAL_LUA_H

#include "mycorrizal.h"

#ifdef __cplusplus
extern "C" {
#endif

struct lua_State;

/* Pushes `node` as Lua programs know it, and offers them `require "mycorrizal"`. The state stays on the
 * calling thread, where it turns luv's loop: myco.run() does. What the node answers comes to it there, as a
 * copy; so neither waits for the other, and both may be closed in any order, also while calls are under
 * way, which end with ECLOSED. The host closes the node. For Lua 5.4. Returns 1; raises as Lua's own
 * functions do: when the Lua layer is not installed, or without memory. */
MYCO_API int myco_push(struct lua_State *L, struct myco *node);

#ifdef __cplusplus
}
#endif
#endif
