/* The expiry sweep. Expired keys are deleted through the log, so that all copies agree. */
#include "core/hypha/copies.h"
#include "core/redis/redis.h"
#include "core/serve/serve.h"
#include "core/stream/stream.h"

#define SWEEP_PARTS    5    /* of all hyphae, one after the other, a tick each */
#define SWEEP_BUCKETS  64   /* of each hypha, each time */
#define SWEEP_SHARE    160  /* a bucket more for so many keys: all within 10 s */
#define SWEEP_MORE_MAX 8192 /* some milliseconds */

struct sweep {
    struct myco_core *core;
    struct core_hypha *copy;
    struct myco_buf keys; /* the table must not change while it is swept */
    size_t count, count_max;
};

static bool collect(const struct myco_table_item *item, void *data)
{
    struct sweep *sweep = data;
    myco_buf_slice(&sweep->keys, item->key);
    return ++sweep->count < sweep->count_max;
}

/* A hypha that is a whole septum may be a database of Redis' clients, which wait for what expires. */
static size_t sweep_buckets(const struct core_hypha *copy)
{
    const struct myco_septum_record *septum = myco_state_septum(copy->core->state, copy->septum);
    bool is_whole = septum && septum->options.types && septum->options.hyphae == 1;
    size_t share = myco_table_count(myco_hypha_table(copy->hypha)) / SWEEP_SHARE;
    return SWEEP_BUCKETS + (!is_whole ? 0 : share < SWEEP_MORE_MAX ? share : SWEEP_MORE_MAX);
}

void core_serve_sweep(struct myco_core *core)
{
    uint64_t part = core->serve->sweep_turn++ % SWEEP_PARTS;
    MYCO_MAP_EACH (struct core_hypha, copy, &core->copies->all) {
        if (copy->index % SWEEP_PARTS != part) continue;
        core_watch_sweep(copy);
        core_limits_tick(core, copy);
        core_part_tick(copy);
        if (copy->loading_epoch || !myco_hypha_serving(copy->hypha)) continue;
        core->serve->swept_keys += myco_table_count(myco_hypha_table(copy->hypha));
        size_t buckets = sweep_buckets(copy);
        struct sweep sweep = {
            .core = core, .copy = copy, .count_max = buckets > 256 ? buckets : 256};
        myco_table_sweep(
            myco_hypha_table(copy->hypha), core_expiry_now(copy), buckets, collect, &sweep);
        struct myco_reader in = myco_reader(sweep.keys.data, sweep.keys.size);
        /* a del with a time is one by expiry: what watches tell it by */
        uint64_t now_log = core_expiry_now(copy);
        while (myco_read_left(&in) && !in.bad) {
            struct myco_write write = {.op = MYCO_OP_DEL,
                .key = myco_read_slice(&in),
                .if_expired = true,
                .expires_ms = now_log};
            core_use(core, copy->septum)->expirations += core_redis_drop(core, copy, &write) == 0;
        }
        myco_buf_free(&sweep.keys);
    }
    if (part < SWEEP_PARTS - 1) return;
    MYCO_METRIC_SET(core->env->metrics, KEYS, core->serve->swept_keys);
    core->serve->swept_keys = 0;
    core_streams_measure(core);
}
