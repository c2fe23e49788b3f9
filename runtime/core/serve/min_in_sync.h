/* Enforces the option min_in_sync on a primary.
 *
 * A commit waits for every in-sync replica, so it is enough to check their number at the commit. If
 * there are too few by then, the write still commits, but reports EUNKNOWN. Because no commit is
 * held back, reads, leases, handovers and shutdowns never wait for a new replica. */
#pragma once

#include "core/common/context.h"
#include "core/shards/replicas.h"

/* Set in a request token's ID if the response confirms that a write is stored, so that min_in_sync
 * must be checked. This also applies to a write that changes nothing, and so logs nothing. */
#define CORE_TOKEN_CONFIRMS_WRITE (UINT64_C(1) << 63)

static inline bool core_has_too_few_in_sync_replicas(
    const struct core_replica *replica, const struct myco_septum_record *septum)
{
    return septum &&
           myco_shard_replica_set(replica->shard)->in_sync_count < septum->options.min_in_sync;
}
