/* Key access for a batch of commands (a run), and the memory that the batch holds until it ends. */
#pragma once

#include "platform/optional_result.h"
#include "store/shard.h"

struct myco_container;
struct redis_arena_block;
struct redis_call;
struct redis_edit_header;
struct redis_run;

/* A read-only run has met an expiry that is not committed. It must restart on the latest values. */
#define REDIS_STATUS_UNCOMMITTED_EXPIRY (-10003)

/* A run's memory and the keys that it has read. Empty when zero-initialised. */
struct redis_keyspace {
    struct myco_write put_template; /* Reused by redis_put(), to save zeroing a struct per call. */
    struct redis_arena_block *arena_blocks;
    size_t allocated_size;
    char *spare_memory; /* the free space at the start of the newest block for small allocations */
    size_t spare_memory_size;
    struct redis_edit_header *edited; /* owns the containers that edits have produced */
    struct myco_container
        *unexpired;           /* the last hash from redis_hide_expired_fields(); a reference */
    struct myco_write *reads; /* the keys that this batch of commands has read */
    uint32_t read_count, read_capacity;
    bool has_unlisted_reads; /* Some keys that were read are missing from `reads`. */
};

struct redis_entry {
    struct myco_slice value;                /* valid until the run ends, like `container` */
    const struct myco_container *container; /* NULL for a plain string */
    uint64_t version;
    uint64_t expires_ms; /* on the log's clock; 0 for no expiry */
    bool is_cached_row;  /* A cached copy of a database row. Always false in read-only commands. */
};

/* Finds a key, including the uncommitted writes of this batch. Returns false if it is absent.
 * *entry is then empty. A failure is recorded in run->status. */
MYCO_OPTIONAL_RESULT bool redis_lookup(
    struct redis_run *run, struct myco_slice key, struct redis_entry *entry);
/* Like redis_lookup(), but does not count as an access. */
bool redis_peek(struct redis_run *run, struct myco_slice key, struct redis_entry *entry);
/* Returns whether an item of the table has expired, for commands that iterate over the table. */
bool redis_is_item_expired(struct redis_run *run, const struct myco_table_item *item);
/* Copies `entry`, the value of `source_key`, to `key`. The value may have any type. */
bool redis_put_entry(struct redis_call *call, struct myco_slice key, struct myco_slice source_key,
    const struct redis_entry *entry, uint64_t expires_ms);
/* Writes a string. `key` and `value` must stay valid until the whole batch of commands has run. If
 * the key is invalid or the value too large, replies with an error and returns false. */
bool redis_put(
    struct redis_call *call, struct myco_slice key, struct myco_slice value, uint64_t expires_ms);
void redis_del(struct redis_run *run, struct myco_slice key); /* The key must exist. */
/* Deletes a key that is not in the septum, but may be in the external database that it caches. */
void redis_delete_uncached_key(struct redis_run *run, struct myco_slice key);
/* Returns the expiry time of a write without a TTL, from the septum's option `ttl`. */
uint64_t redis_default_expiry(const struct redis_run *run);
/* Returns the expiry time that a new value inherits from an existing entry. */
uint64_t redis_inherited_expiry(const struct redis_run *run, const struct redis_entry *entry);
/* Changes only the expiry time of an existing key. Returns false after an error reply. */
bool redis_set_expiry(struct redis_call *call, struct myco_slice key,
    const struct redis_entry *entry, uint64_t expires_ms);
/* Returns whether a key whose expiry time has passed must be stored as expired instead of deleted.
 * A deletion would make a write-behind writer delete the key's row in the external database. */
bool redis_must_store_as_expired(const struct redis_run *run, struct myco_slice key);
/* Removes an existing key for FLUSHDB. If the key caches a row of an external database, that row is
 * not deleted. Returns false after an error reply. */
bool redis_flush_key(
    struct redis_call *call, struct myco_slice key, const struct redis_entry *entry);
void redis_free_edited_collections(
    struct redis_run *run); /* Frees the collections that `run` has edited */
/* Allocates memory that lasts until this batch of commands ends. NULL also fails the batch. */
void *redis_alloc(struct redis_run *run, size_t size);
