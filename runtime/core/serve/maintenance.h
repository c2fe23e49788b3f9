/* Background work on a node's replicas: expiry, compaction and the periodic maintenance visit. */
#pragma once

#include "core/common/context.h"
#include "core/serve/expiry_index.h"

/* A primary's incremental scan for expired keys. Times use the clock of the shard's log. */
struct core_expiry_sweep {
    struct myco_list link;  /* In core_table_maintenance.sweep_queue. */
    uint64_t primary_epoch; /* The primary's epoch when the sweep began. 0 restarts the sweep. */
    uint64_t idle_ms;       /* The septum's idle timeout. */
    struct core_expiry_index index;
    uint64_t horizon_ms; /* The sweep scans the ranges that were due at this time. */
    uint64_t retry_ms;   /* Until this time, the index omits some keys that have already expired. */
    /* Expiring keys written since the last batch of deletions began. */
    uint64_t expiring_keys_written;
    uint64_t batch_deletions_left; /* Expired keys that may be deleted before awaiting a commit. */
    uint64_t batch_offset;         /* The log offset of the latest deletion of expired keys. */
};

/* maintenance.c */
void core_maintenance_open(struct myco_core *core);
void core_maintenance_stop(struct myco_core *core);
void core_maintenance_on_replica_free(struct core_replica *replica);
/* Returns whether the replica needs its periodic maintenance (such as expiry) at the full rate. */
bool core_needs_full_maintenance(const struct core_replica *replica);
/* Returns whether a stream or job shard that this node serves still rejects requests, because its
 * table is being indexed. If so, writes which. */
bool core_indexing_blocks_readiness(struct myco_core *core, char *reason, size_t size);

/* ttl_expiry.c */
void core_expire_tick(struct core_replica *replica);
void core_expire_on_commit(struct core_replica *replica, const struct myco_write *write);
/* Makes the expiry sweep visit this hash next, because its expired fields slow down reads. */
void core_expire_key_soon(struct core_replica *replica, struct myco_slice key);
/* Drops the expired fields from a key's latest value. If there are too many for one step, returns
 * EUNAVAILABLE so that the client retries, and leaves the rest to the expiry sweep. */
int core_drop_expired_hash_fields(struct core_replica *replica, struct myco_slice key);
/* Returns whether a committed key may have expired. If false, none has. */
bool core_expire_is_due(const struct core_replica *replica);
/* Logs the expiry of expired keys that `writes` overwrite, as the background scan would miss it. */
int core_expire_overwritten_keys(
    struct core_replica *replica, const struct myco_write *writes, size_t count);
/* Discards what the sweep knows, so that it scans the whole table. */
void core_expire_reset(struct core_replica *replica);
void core_expire_on_options(
    struct core_replica *replica, const struct myco_septum_options *options);
/* Returns the time until a key may have to be deleted: 0 means now, and UINT64_MAX means never. */
uint64_t core_expire_delay_ms(const struct core_replica *replica);

/* Memory defragmentation (defragment.c). */
void core_defragment_open(struct myco_core *core);
void core_defragment_tick(struct myco_core *core);
