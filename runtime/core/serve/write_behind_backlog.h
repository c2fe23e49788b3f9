/* The write-behind backlog of a shard: the entries that a writer has yet to write to its database.
 *
 * The backlog is not a separate queue. Each writer has a cursor in each shard, which is stored as a
 * fence, so it is replicated, moved and backed up with the data. An entry is *unwritten* if its
 * version is above a cursor and it did not come from a loader. Eviction and expiry skip such
 * entries. A deletion is logged as a tombstone: an empty value that expired long ago, which no read
 * can see, and which is removed once it is written. */
#pragma once

#include "core/common/context.h"

/* Special expiry times that mark tombstones. A DEL with CORE_TOMBSTONE_DELETED removes one. */
enum { CORE_TOMBSTONE_DELETED = 1, CORE_TOMBSTONE_EXPIRED = 2 };

static inline bool core_is_tombstone(uint64_t expires_ms)
{
    return expires_ms == CORE_TOMBSTONE_DELETED || expires_ms == CORE_TOMBSTONE_EXPIRED;
}

/* Returns whether the prefix of any write-behind writer matches this key. */
bool core_backlog_covers_key(const struct myco_septum_record *septum, struct myco_slice key);
/* Returns whether a write-behind writer has yet to save this entry to its database. */
bool core_backlog_is_unwritten(
    const struct core_replica *replica, const struct myco_table_item *item);

/* Call before logging writes to a septum with write-behind writers. Creates the cursors of new
 * writers, and turns deletions into tombstones. If there are deletions, `*replaced` is a converted
 * copy of the writes, which the caller must log instead and free. Otherwise it is NULL. */
int core_backlog_before_write(struct core_replica *replica, const struct myco_septum_record *septum,
    const struct myco_write *writes, size_t count, struct myco_write **replaced);
/* Call after logging `writes`. Logs a tombstone for each collection that the writes emptied. */
void core_backlog_log_emptied(struct core_replica *replica, const struct myco_septum_record *septum,
    const struct myco_write *writes, size_t count);

/* Handlers of a write-behind writer's requests. Each returns 0 if `token` will get a result. */
int core_backlog_open(
    struct core_replica *replica, uint64_t writer, const struct core_token *token);
int core_backlog_read(struct core_replica *replica, uint64_t writer, struct myco_slice limits,
    const struct core_token *token);
int core_backlog_acknowledge(struct core_replica *replica, uint64_t writer,
    struct myco_slice position, const struct core_token *token);

struct core_backlog_size {
    uint64_t change_count; /* A key counts once for each writer that has yet to write it. */
    uint64_t age_ms; /* Age of the oldest change, capped at this node's time as the primary. */
    bool is_full;    /* A write failed, as all eviction candidates await write-behind. */
};

/* Continues to index the keys that write-behind has yet to write, even if a writer is not running
 * anywhere. Subtracts its work, in table buckets and keys, from `*budget`. */
void core_backlog_tick(struct core_replica *replica, size_t *budget);
/* Returns whether the shard has entries that await write-behind, or is still scanning for them. */
bool core_backlog_may_exist(const struct core_replica *replica);
/* Returns whether any entry awaits write-behind. Scans the whole table, so use only at shutdown. */
bool core_backlog_has_entries(const struct core_replica *replica);
/* Adds the pending changes of a write-behind writer to `size`. `writer` 0 means all writers. */
void core_backlog_add_size(
    struct core_replica *replica, uint64_t writer, struct core_backlog_size *size);

void core_backlog_on_commit(struct core_replica *replica, const struct myco_write *write,
    uint64_t offset, uint64_t time_ms);
void core_backlog_free(struct core_replica *replica);
