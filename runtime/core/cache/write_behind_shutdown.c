/* Gives write-behind writers time to finish before they, or their node, close. Only caches need
 * this: the unwritten changes of a durable septum survive a restart. */
#include "core/cache/cache_internal.h"
#include "core/cache/write_behind.h"
#include "core/common/closing.h"
#include "core/serve/serve.h"
#include "core/serve/write_behind_backlog.h"
#include "core/shards/replicas.h"

#define FLUSH_TIMEOUT_MS              5000
#define FLUSH_POLL_INTERVAL_MS        20
#define BACKLOG_INDEX_BUDGET_PER_POLL 8192
/* For this long after a flush times out, further ones (a shutdown has several) do not wait. */
#define NO_WAIT_AFTER_TIMEOUT_MS 1000

struct writer_flush {
    struct myco_list link; /* In core->cache->writer_flushes. */
    struct myco_core *core;
    uint64_t septum, started_ms;
    struct myco_map shard_cutoffs; /* journal stream → struct flush_cutoff */
    struct myco_timer poll_timer;
    myco_result_cb cb;
    void *data;
};

/* A flush waits for a shard's changes up to `time_ms`. That time is on the clock of the shard's
 * log, which does not advance in step with the node's clock. */
struct flush_cutoff {
    uint64_t epoch, time_ms;
};

/* Returns the shard time up to which the flush waits for changes. It is set once per epoch. */
static uint64_t flush_cutoff_ms(struct writer_flush *flush, const struct core_replica *replica)
{
    struct flush_cutoff current = {
        myco_shard_replica_set(replica->shard)->epoch, core_expiry_now(replica)};
    struct flush_cutoff *cutoff =
        myco_map_ensure(&flush->shard_cutoffs, replica->journal_stream, sizeof *cutoff);
    if (!cutoff->time_ms || cutoff->epoch != current.epoch) *cutoff = current;
    return cutoff->time_ms;
}

static bool has_old_changes(
    struct writer_flush *flush, struct core_replica *replica, size_t *budget)
{
    struct core_backlog_size size = {0};
    core_backlog_tick(replica, budget);
    if (!core_backlog_may_exist(replica)) return false;
    uint64_t now_ms = core_expiry_now(replica); /* Read before measuring, or changes seem newer. */
    core_backlog_add_size(replica, 0, &size);
    if (!size.change_count) return true; /* Its unwritten changes are still being indexed. */
    return now_ms <= flush_cutoff_ms(flush, replica) + size.age_ms;
}

static bool has_unflushed_writes(struct writer_flush *flush)
{
    struct myco_core *core = flush->core;
    size_t index_budget = BACKLOG_INDEX_BUDGET_PER_POLL;
    if (!core->joined) return false;
    bool has_unwritten = core_writers_deliver_now(core, flush->septum, flush->started_ms);
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas) {
        const struct myco_septum_record *septum = core_septum_of(replica);
        if (!septum || !septum->writer_count || septum->options.kind != MYCO_SEPTUM_CACHE) continue;
        if (flush->septum && septum != myco_state_visible_septum(core->state, flush->septum))
            continue;
        bool may_have_writer = core->peers.count || core_has_open_writer(core, septum);
        if (may_have_writer && has_old_changes(flush, replica, &index_budget)) has_unwritten = true;
    }
    return has_unwritten;
}

static void finish_flush(struct writer_flush *flush, int status, const char *message)
{
    myco_timer_stop(&flush->poll_timer);
    myco_list_remove(&flush->link);
    struct myco_result result = {.status = status, .message = message};
    core_complete_later(flush->core, &result, flush->cb, flush->data);
    myco_map_free_with_values(&flush->shard_cutoffs);
    myco_free(flush);
}

static void poll_flush(void *data)
{
    struct writer_flush *flush = data;
    struct myco_core *core = flush->core;
    uint64_t now_ms = myco_now_ms(core->env);
    struct myco_err err;
    if (core_check_not_failed(core, &err)) {
        finish_flush(flush, err.code, err.message);
    } else if (!has_unflushed_writes(flush)) {
        finish_flush(flush, 0, "");
    } else if (now_ms - flush->started_ms >= FLUSH_TIMEOUT_MS ||
               now_ms < core->cache->no_flush_until_ms) {
        core->cache->no_flush_until_ms = now_ms + NO_WAIT_AFTER_TIMEOUT_MS;
        finish_flush(flush, MYCO_ETIMEDOUT, myco_strerror(MYCO_ETIMEDOUT));
    }
}

void core_writers_flush(struct myco_core *core, uint64_t septum, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct writer_flush *flush = myco_alloc(sizeof *flush);
    *flush = (struct writer_flush){.core = core,
        .septum = septum,
        .started_ms = myco_now_ms(core->env),
        .cb = cb,
        .data = data};
    myco_list_append(&core->cache->writer_flushes, &flush->link);
    myco_timer_init(&flush->poll_timer, core->env, poll_flush, flush);
    myco_timer_start(&flush->poll_timer, FLUSH_POLL_INTERVAL_MS, FLUSH_POLL_INTERVAL_MS);
    poll_flush(flush);
}

void core_writers_flush_stop(struct myco_core *core)
{
    struct myco_result closed = core_closing_result(core);
    MYCO_LIST_EACH_OF (struct writer_flush, flush, &core->cache->writer_flushes, link)
        finish_flush(flush, closed.status, closed.message);
}
