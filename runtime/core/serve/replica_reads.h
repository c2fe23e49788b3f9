/* Linearizable gets on the in-sync replicas of a durable septum (store/shard_read_lease.h). A
 * replica requests a read lease at the first get, and renews it only while gets continue. */
#pragma once

#include "core/common/context.h"

struct core_read_leases {
    struct myco_list replicas; /* Replicas that hold a read lease or have requested one. */
    struct myco_timer renewal_timer;
};

void core_read_leases_init(struct myco_core *core);
void core_read_leases_release(struct myco_core *core);
void core_read_lease_release(struct core_replica *replica);
/* Returns false if the get must go to the primary. The value points into the table, undecoded. */
bool core_replica_try_get(
    struct core_replica *replica, struct myco_slice key, struct myco_result *result);

/* A shard's callbacks: how long a read lease for `node` may last, and that ours changed. */
uint64_t core_read_lease_duration_ns(uint64_t node, uint64_t reads, void *data);
void core_on_read_lease_changed(void *data);
