/* A node's cache of Redis scripts and functions, and the rest of the engine's state on that node.
 * Scripts and functions belong to no database, and are stored in the two septa below. On a cache
 * miss, the primary fetches from these septa, and the command is retried meanwhile. The cache is
 * invalidated when a writer of these septa notifies the primaries of all databases, and when the
 * node becomes a primary, because it may have missed such a notification.
 *
 *     _redis-scripts     a cache:  SHA1, as 40 digits → source
 *     _redis-functions   durable:  "libraries" → each: slice name │ slice code │ slice functions
 *
 * modules/redis/script_storage.lua also writes them. */
#pragma once

#include "base/list.h"
#include "redis/engine/blocked_clients.h"
#include "redis/engine/run.h"
#include "redis/engine/script_engine.h"

#define REDIS_SHA_SIZE 40

/* A compiled script or library in the script engine. */
struct redis_compiled_script {
    int script_engine_handle;
    uint64_t engine_generation; /* the Lua engine instance that compiled it; 0 if none has */
};

/* Records when a cache entry was last read from, or written to, its septum. */
struct redis_sync_state {
    uint64_t cache_generation; /* the cache's generation when the request began; 0 for never */
    uint64_t last_sync_ms;
    bool in_flight;
};

struct redis_script {
    char sha[REDIS_SHA_SIZE + 1];
    bool has_source; /* false until the source has been read from the septum */
    struct myco_buf source;
    struct redis_compiled_script compiled;
    struct redis_sync_state sync_state;
    uint64_t last_noscript_iteration; /* the loop iteration that last reported NOSCRIPT, or 0 */
};

struct redis_library {
    struct myco_slice code;
    struct redis_compiled_script compiled;
};

struct redis_function {
    char *name;
    unsigned flags;
    size_t library_index;
};

struct redis_instance {
    struct core_engine_host host;
    bool is_closing;

    /* The state of Lua scripting (eval_and_fcall.c). */
    const struct redis_engine_ops *engine_ops; /* NULL until the module is loaded */
    struct redis_engine *engine;               /* NULL until a script needs it */
    uint64_t engine_generation;                /* incremented each time `engine` is created */
    uint64_t iteration, iteration_ns; /* loop iteration number; time spent in its scripts */
    uint64_t postponed_iteration;     /* the last loop iteration that postponed a transaction */
    struct myco_deferred on_loop_iteration_end;

    struct myco_list long_runs;    /* requests that span loop iterations (long_run.c) */
    struct myco_map large_replies; /* large_reply_store.c: by ID, the oldest first */
    size_t large_replies_size;
    struct myco_map snapshots;            /* snapshot.c: by ID */
    struct redis_blocked_clients waiters; /* blocked_clients.c */

    /* script_cache.c */
    uint64_t cache_generation;      /* starts at 1; incrementing it invalidates the cache */
    struct myco_map primary_epochs; /* septum → its shard's epoch, to detect a new primary */
    struct myco_map scripts_by_sha; /* hash of the SHA1 → struct redis_script, the oldest first */
    size_t cached_script_bytes;
    struct myco_map by_source;       /* hash of the source → a script of `scripts_by_sha` */
    struct myco_list store_requests; /* unsent reads and writes of stored scripts and libraries */
    unsigned request_count;          /* the number of store requests that are queued or in flight */
    bool has_store_response; /* A request has completed, so commands that waited can be retried. */
    struct myco_deferred deferred_dispatch;
    struct redis_sync_state library_sync;
    uint64_t library_version;
    struct myco_buf library_data;         /* the stored value, which `libraries` point into */
    struct myco_buf libraries, functions; /* arrays; `functions` is sorted by name */
};

/* These two functions return a cache entry, valid until the next call of either. NULL means no such
 * entry, unless they set run->status: then the run must be retried or must fail. */
struct redis_script *redis_cache_find_script(struct redis_run *run, const char *sha);
const struct redis_function *redis_cache_find_function(
    struct redis_run *run, struct myco_slice name);

/* Returns the cached script with this source, adding it if needed. Returns NULL after ENOMEM. */
struct redis_script *redis_cache_add_script(
    struct redis_run *run, const char *sha, struct myco_slice source);
void redis_cache_drop_script(struct redis_instance *instance, struct redis_script *script);
/* Returns whether the script is stored in the cluster. If not, stores it and delays the command. */
bool redis_ensure_script_stored(struct redis_run *run, struct redis_script *script);

/* Returns the same digest as redis_script_sha(), from the cache if possible. */
void redis_cache_sha(
    const struct redis_instance *instance, struct myco_slice source, char sha[REDIS_SHA_SIZE + 1]);
void redis_script_sha(struct myco_slice source, char sha[REDIS_SHA_SIZE + 1]);
void redis_script_cache_free(struct redis_instance *instance);

/* ── eval_and_fcall.c ── */

void redis_postpone_run(struct redis_run *run); /* Ends the command batch; it is retried shortly. */
uint64_t redis_loop_iteration_number(struct redis_instance *instance);
void redis_forget_compiled(struct redis_instance *instance, struct redis_compiled_script *compiled);
void redis_close_script_engine(struct redis_instance *instance);
