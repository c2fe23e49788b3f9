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
 * there. Returns 1. It raises a Lua error if the Lua layer is not installed or memory is exhausted.
 *
 * The state must stay on the calling thread, where `myco.run()` runs its luv event loop. Results
 * are copied to that thread, so the state and the node never block each other. Your program remains
 * responsible for closing the node. The state and the node may be closed in either order, and
 * pending calls then fail with MYCO_ECLOSED. */
MYCO_API int myco_push(struct lua_State *L, struct myco *node);

#ifdef __cplusplus
}
#endif

#endif
