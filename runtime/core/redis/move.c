/* The writes of MOVE, and of COPY to another database (modules/redis/move.lua). They differ from
 * RESTORE and DEL only in their names, which become the names of their keyspace events. */
#include "core/redis/run.h"

void redis_do_copy_to(struct redis_call *call)
{
    redis_do_restore(call);
}

void redis_do_move_to(struct redis_call *call)
{
    redis_do_restore(call);
}

void redis_do_move_from(struct redis_call *call)
{
    redis_do_del(call);
}
