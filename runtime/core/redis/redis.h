/* Redis' commands on a septum of one hypha: a run of them goes to its primary as one request, and
 * comes back as replies that can be sent to a client. Clients are the business of modules/redis. */
#ifndef MYCO_CORE_REDIS_REDIS_H
#define MYCO_CORE_REDIS_REDIS_H

#include "core/internal.h"
#include "mycorrizal_redis.h"

struct core_hypha;
struct core_token;

#define MYCO_REQUEST_REDIS ((enum myco_request)108) /* feature redis */

/* A flag between nodes: the caller understands EBUSY. With the count REDIS_IN_PROGRESS, that status
 * means that its run continues and another answer follows. Otherwise another run holds the database,
 * and the caller retries. Earlier releases neither set nor read the flag. */
#define REDIS_CALLER_WAITS (1u << 16)
#define REDIS_IN_PROGRESS  1

static inline int redis_busy_status(unsigned flags)
{
    return flags & REDIS_CALLER_WAITS ? MYCO_EBUSY : MYCO_EFULL;
}

/* At the primary. `commands`: one after the other, as clients send them; flags: MYCO_REDIS_….
 * Answered with the replies as value, and as count the bytes of commands that were run: the caller
 * asks for the others again. 0: the token is answered, now or later; else nothing happened. */
int core_serve_redis(struct myco_core *core, struct core_hypha *copy, struct myco_slice commands,
    unsigned flags, const struct core_token *token);

/* A request with MYCO_REDIS_BY_NAME carries a hash of the septum's name in its field `if_version`.
 * Returns whether this node knows the septum by that name. The hash 0 matches any name. */
bool core_redis_has_name(const struct myco_core *core, uint64_t septum, uint64_t name_hash);
#define REDIS_RENAMED "the septum was renamed by SWAPDB: open it again"

size_t core_redis_peek(struct myco_core *core, uint64_t septum, const struct myco_slice *keys,
    size_t count, struct myco_slice *values);
struct myco_redis_placement core_redis_place(struct myco_core *core, uint64_t septum);

/* Publishes what a run has told, now that it is committed. */
void core_redis_tell(struct myco_core *core, struct myco_slice told);
/* Whether somebody listens to what happens to the keys of a septum. */
bool core_redis_has_events(const struct myco_core *core, const struct myco_septum_record *septum);
/* Logs the deletion of an expired or evicted key, or an edit that drops expired hash fields, and
 * sends its notifications. As core_give_token(). */
int core_redis_drop(struct myco_core *core, struct core_hypha *copy, const struct myco_write *del);

#endif
