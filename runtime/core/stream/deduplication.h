/* The message IDs within a partition's deduplication window. A publisher that does not know whether
 * its message was stored sends it again with the same ID.
 *
 * Each ID takes about 27 bytes: only its 64-bit hash and its message's offset are kept. IDs expire
 * in offset order, so expiry only has to raise `floor`. The number of IDs is bounded only by the
 * node's memory limit, at which the node rejects writes. */
#pragma once

#include "mycorrizal.h"

struct core_message_id {
    uint64_t hash, offset, time_ms;
    uint64_t seen_at_ms; /* When this node saw the ID, by myco_elapsed_ms(). */
};

/* The message IDs that a partition remembers, to detect duplicates. A zeroed struct is empty. */
struct core_ids {
    uint64_t count_bound; /* An upper bound on the number of IDs; 0 once all are forgotten. */
    uint64_t floor, last; /* IDs are kept for offsets in (floor, last]. */
    struct core_id_table *hash_tables;
    /* A ring buffer of groups of IDs that expire together. */
    struct core_dedupe_expiry_period *expiry_groups;
    uint32_t period_capacity, period_head, period_count;
    /* The index in `hash_tables` that core_ids_expire() examines next. */
    uint32_t next_table_to_shrink;
};

void core_ids_free(struct core_ids *ids);
void core_ids_add(struct core_ids *ids, struct myco_slice id, uint64_t offset, uint64_t time_ms,
    uint64_t seen_ms);
/* Returns the newest offset whose ID has the same hash, or 0. The caller compares the IDs. */
uint64_t core_ids_find(const struct core_ids *ids, struct myco_slice id);
/* Marks an ID as committed. It then identifies duplicates even after its message is removed. */
void core_ids_commit(struct core_ids *ids, struct myco_slice id, uint64_t offset);
bool core_ids_is_committed(const struct core_ids *ids, struct myco_slice id);
/* Restores a committed message ID from its hash, unless a later message has the same hash. */
void core_ids_restore(struct core_ids *ids, const struct core_message_id *id);
bool core_ids_has(const struct core_ids *ids, const struct core_message_id *id);
/* Forgets old message IDs. Both log time and monotonic time must agree, in case of clock jumps. */
void core_ids_expire(struct core_ids *ids, uint64_t before_ms, uint64_t seen_before_ms);
size_t core_ids_memory_bytes(const struct core_ids *ids);
