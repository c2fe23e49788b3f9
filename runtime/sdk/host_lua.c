/* The SDK's Lua is private, so the library must not touch a Lua state of the host. This file is
 * linked outside the object that contains that Lua, so its luaL_error() is the host's. */
#include <stdio.h>

#include "mycorrizal_lua.h"

MYCO_API int luaopen_mycorrizal(struct lua_State *L);

/* Every version of Lua has this function. It is NULL if the host hides its Lua. */
__attribute__((weak)) int luaL_error(struct lua_State *L, const char *format, ...);

static int raise_unavailable(struct lua_State *L, const char *operation)
{
    static const char reason[] = "is not available in the SDK, which has a private Lua: build "
                                 "Mycorrizal on the system's libraries";
    if (luaL_error) return luaL_error(L, "%s %s", operation, reason);
    fprintf(stderr, "mycorrizal: %s %s\n", operation, reason);
    return 0;
}

int luaopen_mycorrizal(struct lua_State *L)
{
    return raise_unavailable(L, "require \"mycorrizal\"");
}

int myco_push(struct lua_State *L, struct myco *node)
{
    (void)node;
    return raise_unavailable(L, "myco_push()");
}
