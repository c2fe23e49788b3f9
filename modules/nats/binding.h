/* Helpers shared by the module's Lua bindings, module.c and consumer_binding.c. */
#pragma once

#include "http/lua_arguments.h"
#include "nats/nats.h"

/* Returns the server in Lua argument 1. Raises an error if it is closed. */
struct nats_server *nats_check_server(lua_State *L);
/* Returns the main thread of the server's Lua state, or NULL if that state has closed. */
lua_State *nats_lua_state(const struct nats_server *server);

/* Adds the consumer methods to the server's metatable, which is on top of the stack. */
void nats_register_consumer_methods(lua_State *L);
