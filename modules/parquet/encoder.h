/* The Lua interface that encodes batches for a spool, and keeps track of their columns. */
#pragma once

#include "connectors/lua_type.h"

/* Adds the functions `columns`, `buffer` and `tables` to the table at the top of the stack. */
void pq_encoder_register(lua_State *L);
