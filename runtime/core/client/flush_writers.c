/* See flush_writers.h. */
#include "core/client/flush_writers.h"

#include "core/client/client_internal.h"
#include "core/client/write_behind.h"
#include "core/internal.h"
#include "core/serve/backlog.h"
#include "core/shards/replicas.h"

#define LIMIT_MS     5000
#define STEP_MS      20
#define INDEX_BUDGET 8192
/* A shutdown flushes several times in a row. If one flush times out, the following do not wait. */
#define GIVE_UP_MS 1000

struct flush {
    struct myco_list link; /* core->ask->flushes */
    struct myco_core *core;
    uint64_t septum, began_ms;
    struct myco_timer timer;
    myco_result_cb cb;
    void *data;
};

static bool has_old_changes(struct core_hypha *copy, uint64_t age_ms, size_t *budget)
{
    struct core_backlog_size size = {0};
    core_backlog_tick(copy, budget);
    if (!core_backlog_pending(copy)) return false;
    core_backlog_measure(copy, 0, &size);
    return !size.changes || size.age_ms >= age_ms; /* Without changes, it is still being indexed. */
}

static bool is_pending(const struct flush *flush)
{
    struct myco_core *core = flush->core;
    uint64_t age_ms = myco_now_ms(core->env) - flush->began_ms;
    size_t budget = INDEX_BUDGET;
    if (!core->joined || core->failed) return false;
    bool pending = core_behinds_hurry(core, flush->septum, flush->began_ms);
    MYCO_MAP_EACH (struct core_hypha, copy, &core->copies->all) {
        const struct myco_septum_record *septum = myco_state_septum(core->state, copy->septum);
        if (!septum || !septum->writer_count || septum->options.kind != MYCO_SEPTUM_CACHE) continue;
        if (flush->septum && septum != myco_state_septum_current(core->state, flush->septum))
            continue;
        bool may_have_writer = core->up.count || core_behinds_open(core, septum);
        if (may_have_writer && has_old_changes(copy, age_ms, &budget)) pending = true;
    }
    return pending;
}

static void finish(struct flush *flush, int status)
{
    myco_timer_stop(&flush->timer);
    myco_list_remove(&flush->link);
    struct myco_result result = {.status = status, .message = status ? myco_strerror(status) : ""};
    flush->cb(&result, flush->data);
    myco_free(flush);
}

static void step(void *data)
{
    struct flush *flush = data;
    struct myco_core *core = flush->core;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!is_pending(flush)) {
        finish(flush, 0);
    } else if (now_ms - flush->began_ms >= LIMIT_MS || now_ms < core->ask->no_flush_until_ms) {
        core->ask->no_flush_until_ms = now_ms + GIVE_UP_MS;
        finish(flush, MYCO_ETIMEDOUT);
    }
}

void core_writers_flush(struct myco_core *core, uint64_t septum, myco_result_cb cb, void *data)
{
    struct flush *flush = myco_alloc(sizeof *flush);
    *flush = (struct flush){
        .core = core, .septum = septum, .began_ms = myco_now_ms(core->env), .cb = cb, .data = data};
    myco_list_append(&core->ask->flushes, &flush->link);
    myco_timer_init(&flush->timer, core->env, step, flush);
    myco_timer_start(&flush->timer, STEP_MS, STEP_MS);
    step(flush);
}

void core_writers_flush_stop(struct myco_core *core)
{
    MYCO_LIST_EACH (link, &core->ask->flushes)
        finish(MYCO_CONTAINER(link, struct flush, link), MYCO_ECLOSED);
}
