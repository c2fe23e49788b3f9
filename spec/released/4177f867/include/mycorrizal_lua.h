/* Using a node from a Lua state that your program owns. Include this header separately. */
#ifndef MYCORRIZAL_LUA_H
#define MYCORRIZAL_LUA_H

#include "mycorrizal.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ── Lua states ──────────────────────────────────────────────────────────────────────────────── */

/* A Lua 5.4 state, as lua.h defines it. */
struct lua_State;

/* Pushes `node` onto the stack of a Lua 5.4 state, and makes `require "mycorrizal"` available
 * there. Returns 1. The function raises a Lua error if the library's Lua files are not installed or
 * memory is exhausted. In the SDK, which has a private Lua, it always raises an error. If it cannot
 * find your luaL_error() there, it prints the error, pushes nothing, and returns 0.
 *
 * Use the Lua state only on the thread that called myco_push(). To run the Lua state's event loop,
 * call `myco.run()` from Lua code on that thread. That event loop is provided by luv, the Lua
 * binding of libuv. Results are copied from the node's thread to the thread that runs the Lua
 * state, so your Lua code and the node never block each other. Your program remains responsible for
 * closing the node. You can close the state and the node in either order. Lua calls that are still
 * pending when you close the Lua state or the node fail with MYCO_ECLOSED. */
MYCO_API int myco_push(struct lua_State *L, struct myco *node);

#ifdef __cplusplus
}
#endif

#endif
