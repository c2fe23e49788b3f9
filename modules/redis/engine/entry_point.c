/* The engine's entry point, and the life cycle of its instances. */

#include "platform/thread.h"
#include "redis/engine/large_reply_store.h"
#include "redis/engine/long_run.h"
#include "redis/engine/script_cache.h"
#include "redis/engine/snapshot.h"
#include "redis/engine/subscriber_counts.h"

#pragma GCC diagnostic ignored "-Wattributes" /* Windows has no symbol visibility. */
struct core_engine_imports redis_core;

static void *open_instance(const struct core_engine_host *host)
{
    struct redis_instance *instance = myco_alloc(sizeof *instance);
    *instance = (struct redis_instance){.host = *host, .cache_generation = 1, .iteration = 1};
    myco_list_init(&instance->store_requests);
    myco_list_init(&instance->long_runs);
    return instance;
}

static void on_tick(void *instance)
{
    redis_large_replies_expire(instance, false);
}

static void on_septum_changed(void *instance)
{
    redis_long_run_cancel_stale(instance);
}

static void on_shard_gone(void *data, const struct core_shard *shard)
{
    struct redis_instance *instance = data;
    redis_long_run_cancel(instance, shard->replica);
    redis_snapshots_drop(instance, shard->replica);
    myco_free(myco_map_del(&instance->primary_epochs, shard->septum));
}

static void stop_instance(void *data)
{
    struct redis_instance *instance = data;
    instance->is_closing = true;
    redis_long_run_cancel(instance, NULL);
    redis_snapshots_drop(instance, NULL);
    redis_waiters_close(instance);
    myco_defer_cancel(&instance->deferred_dispatch);
    myco_defer_cancel(&instance->on_loop_iteration_end);
}

static void free_instance(void *data)
{
    struct redis_instance *instance = data;
    redis_close_script_engine(instance);
    redis_script_cache_free(instance);
    redis_large_replies_expire(instance, true);
    myco_map_free(&instance->large_replies);
    myco_map_free(&instance->snapshots);
    myco_free(instance);
}

const struct core_engine_ops *redis_engine_entry(const struct core_engine_imports *imports)
{
    static const struct core_engine_ops engine = {.open = open_instance,
        .serve = redis_serve,
        .tick = on_tick,
        .septum_changed = on_septum_changed,
        .shard_gone = on_shard_gone,
        .stop = stop_instance,
        .free = free_instance,
        .count_receivers = redis_count_receivers,
        .describe_subscribers = redis_write_pubsub_reply};
    /* `redis_core` is global, so the engine can serve only one copy of the library per process. */
    static myco_mutex mutex = MYCO_MUTEX_INIT;
    static const struct core_engine_imports *bound_imports;
    if (imports->version != CORE_ENGINE_VERSION || imports->struct_size != sizeof *imports)
        return NULL;
    myco_mutex_lock(&mutex);
    if (!bound_imports) {
        bound_imports = imports;
        redis_core = *imports;
    }
    bool has_same_imports = bound_imports == imports;
    myco_mutex_unlock(&mutex);
    return has_same_imports ? &engine : NULL;
}
