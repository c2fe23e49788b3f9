/* What the cluster loses without a member, as this node sees it. */
#ifndef MYCO_CORE_MEMBER_HOLDINGS_H
#define MYCO_CORE_MEMBER_HOLDINGS_H

#include "core/internal.h"

/* True for this node, and for members that gossip considers alive or suspect. */
bool core_member_running(struct myco_core *core, uint64_t id);
/* True if `id` is in sync for a durable shard, and no other in-sync member is running. */
bool core_is_last_copy(struct myco_core *core, const struct myco_septum_record *septum,
    const struct myco_hypha_record *shard, uint64_t id);
/* Counts those shards. *septum, unless NULL, borrows the name of the first septum that has one. */
uint32_t core_last_copies(struct myco_core *core, uint64_t id, const char **septum);

/* Keeps the metrics about dead and draining members current. */
struct core_holdings {
    bool stale;
    uint64_t next_ms;
};
void core_holdings_tick(struct myco_core *core);

#endif
