/* Stores the state of a consumer group in its partition's table:
 *
 *     'g' name               the base: a whole state (stream/consumer_group_codec.c)
 *     'c' u32 number, name   the deltas after the base, numbered from 0
 *
 * A small state is always written whole. For a large one, each write adds a delta, until the deltas
 * have cost as much as a new base would. The next write then replaces the base and deletes the
 * deltas, in one log record. An acknowledgement therefore has a constant amortized cost.
 *
 * With the feature `group_takeover`, a base begins with u8 4, the u64 `generation`, and the u64
 * log time of its write. Retry delays then keep running while no primary serves the group. */
#pragma once

#include "mycorrizal.h"

struct core_token;
struct core_write_id;
struct myco_group;

#define CORE_GROUP_KEY_PREFIX 'g'
#define CORE_GROUP_DELTA_KIND 'c'

struct core_replica;

/* The size of a group's stored state, including uncommitted writes. */
struct core_group_stored_size {
    size_t base_size;
    size_t delta_size; /* Bytes of all incremental saves, including their table overhead. */
    uint32_t delta_count;
    /* The log offset of the group's creation or last seek, or 0 if that preceded the feature. */
    uint64_t generation;
};

/* Loads a group's state. Fails with ENOTFOUND, ECORRUPT, or EUNAVAILABLE while the group's deletion
 * is uncommitted. Always fills in `*store`. */
int core_group_store_load(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, struct myco_group **group);
/* These save or delete a consumer group's state in one log record. A failure changes nothing. */
int core_group_store_save(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, struct myco_group *group);
int core_group_store_delete(struct core_replica *replica, const char *name,
    const struct core_group_stored_size *store, const struct core_token *token);
/* Saves the state that `group` will have after a seek, in one record with the seek's receipt. */
int core_group_store_save_seek(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, const struct myco_group *group, uint64_t ack_floor,
    const struct core_write_id *id);
/* Returns the group's name from a table key of its state. The name's length is not checked. */
struct myco_slice core_group_name_from_key(struct myco_slice key);
