/* The engine for the scripts of Redis' clients, out of its module. */
#ifndef MYCO_NODE_SCRIPTS_H
#define MYCO_NODE_SCRIPTS_H

#include "core/redis/script_engine.h"

/* It stays loaded for the life of the process. NULL: see err. Blocking. */
const struct redis_engine_calls *node_load_engine(struct myco_err *err);

#endif
