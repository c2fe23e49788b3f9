/* A client as Lua has it. */
#ifndef MYCO_CONNECTORS_KAFKA_BOUND_H
#define MYCO_CONNECTORS_KAFKA_BOUND_H

#include <lauxlib.h>

#include "connectors/kafka/kafka.h"

#define KA_CLIENT "mycorrizal.kafka.client"

struct ka_bound {
    struct ka_client *client;
    struct myco_buf draft;   /* messages that are still to be sent */
    struct myco_buf scratch; /* so that what raises leaks nothing */
};

struct ka_bound *ka_check(lua_State *L);
/* nil, { name = …, message = …, fatal = … } */
int ka_push_trouble(lua_State *L, const struct ka_trouble *trouble);

/* messages.c */
int ka_peek(lua_State *L);
int ka_read(lua_State *L);
int ka_draft(lua_State *L);
int ka_add(lua_State *L);

#endif
