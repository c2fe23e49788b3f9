/* A long run executes on a coroutine, one slice per event-loop iteration. It locks its hypha and
 * waits for pending writes first, so whatever it borrows from the table stays valid. Nothing is
 * logged before it ends: a cancelled run leaves no trace, and its caller retries. */
#include "core/redis/long_run.h"

#include "core/member/idle_sleep.h"
#include "core/redis/redis.h"
#include "core/redis/script_cache.h"
#include "core/redis/work_budget.h"
#include "core/serve/memory.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"
#include "env/coroutine.h"

#define SLICE_WORK  200000 /* units: about 2 ms */
#define PROGRESS_MS 100    /* between reports to the caller */
#define DRAIN_MS    2000   /* for pending writes to commit */

struct redis_long_run {
    struct myco_list link;
    struct myco_core *core;
    struct core_hypha *copy;
    struct myco_buf commands;
    unsigned flags;
    uint64_t token; /* in core->serve->tokens, where a caller that gives up clears `answered` */
    uint64_t epoch, started_ms, reported_ms;
    uint64_t memory_baseline;
    struct myco_timer step;
    struct myco_coroutine *coroutine; /* NULL unless the run is paused or executing */
    struct redis_run run;
    struct redis_taken taken;
    struct redis_long_script script;
};

bool redis_long_yield(struct redis_run *run)
{
    if (!run->status) myco_coroutine_yield(run->long_run->coroutine);
    run->work_max = run->work + SLICE_WORK;
    return !run->status;
}

void redis_work_exceeded(struct redis_run *run)
{
    if (run->long_run)
        redis_long_yield(run);
    else if (!run->status)
        run->status = REDIS_OVER_BUDGET;
}

static void execute(void *data)
{
    struct redis_long_run *self = data;
    bool atomic = self->run.atomic;
    self->taken = redis_run_take(
        &self->run, myco_buf_as_slice(&self->commands), atomic ? UINT32_MAX : 1, atomic);
}

static int answer_killed(struct redis_long_run *self, const struct core_token *token)
{
    struct redis_run *run = &self->run;
    myco_buf_clear(&run->reply);
    myco_resp_error(&run->reply,
        "%s Script killed by user with %s KILL, and none of %s writes were applied",
        run->atomic ? "EXECABORT" : "ERR", self->script.killed_by,
        run->atomic ? "the transaction's" : "its");
    return redis_run_answer_error(run, myco_buf_as_slice(&self->commands), self->flags, token);
}

/* Commits the run if `status` is 0, and cancels it otherwise. */
static void end(struct redis_long_run *self, int status)
{
    struct core_token *token = myco_map_del(&self->core->serve->tokens, self->token);
    myco_list_remove(&self->link);
    myco_timer_stop(&self->step);
    while (self->coroutine) {
        self->run.status = status;
        if (!myco_coroutine_resume(self->coroutine)) self->coroutine = NULL;
    }
    myco_hypha_lock(self->copy->hypha, false);
    if (token && token->answered && self->script.killed_by)
        status = answer_killed(self, token);
    else if (token && token->answered && !status)
        status = redis_run_finish(
            &self->run, myco_buf_as_slice(&self->commands), self->flags, self->taken, token);
    if (self->run.long_run) redis_run_free(&self->run);
    if (token && token->answered && status)
        token->answered(
            token, &(struct myco_result){.status = status, .message = myco_strerror(status)});
    myco_free(token);
    myco_buf_free(&self->commands);
    myco_free(self);
}

static bool is_primary(const struct redis_long_run *self)
{
    return myco_state_septum(self->core->state, self->copy->septum) &&
           myco_hypha_serving(self->copy->hypha) &&
           myco_hypha_epoch(self->copy->hypha) == self->epoch;
}

static void report_progress(struct redis_long_run *self, const struct core_token *token)
{
    uint64_t now_ms = myco_now_ms(self->core->env);
    if (!(self->flags & REDIS_CALLER_WAITS) || now_ms < self->reported_ms + PROGRESS_MS) return;
    self->reported_ms = now_ms;
    token->answered(token,
        &(struct myco_result){.status = MYCO_EBUSY, .count = REDIS_IN_PROGRESS, .message = ""});
}

static void step(void *data)
{
    struct redis_long_run *self = data;
    struct myco_core *core = self->core;
    const struct core_token *token = myco_map_get(&core->serve->tokens, self->token);
    const struct myco_hypha *hypha = self->copy->hypha;
    bool drains = !self->coroutine && myco_hypha_committed(hypha) != myco_hypha_offset(hypha);
    if (!token || !token->answered || !is_primary(self) || self->script.killed_by ||
        (drains && myco_now_ms(core->env) > self->started_ms + DRAIN_MS)) {
        end(self, MYCO_EUNAVAILABLE);
        return;
    }
    core_stir(core);
    if (drains) {
        myco_timer_start(&self->step, 1, 0);
        return;
    }
    report_progress(self, token);
    const struct myco_septum_record *septum = myco_state_septum(core->state, self->copy->septum);
    if (!self->coroutine) {
        redis_run_begin(&self->run, core, self->copy, septum, self->flags);
        self->run.long_run = self;
        self->run.work_max = SLICE_WORK;
        self->coroutine = myco_coroutine_new(execute, self);
    }
    if (!self->coroutine) {
        end(self, MYCO_ENOMEM);
        return;
    }
    self->run.septum = septum;
    if (self->run.writes && core_memory_overdrawn(core, &self->memory_baseline) &&
        !self->run.status)
        self->run.status = MYCO_ENOMEM;
    if (myco_coroutine_resume(self->coroutine)) {
        myco_timer_start(&self->step, 0, 0);
        return;
    }
    struct core_hypha *copy;
    self->coroutine = NULL;
    end(self, core_serve_peek(core, self->copy->septum, self->copy->index, &copy));
}

int redis_long_start(struct myco_core *core, struct core_hypha *copy, struct myco_slice commands,
    unsigned flags, const struct core_token *token)
{
    bool can_wait = token->op || token->node;
    if (!can_wait || core->scripts->closing) return MYCO_EUNAVAILABLE;
    if (myco_hypha_locked(copy->hypha)) return redis_busy_status(flags);
    struct redis_long_run *self = myco_alloc(sizeof *self);
    myco_buf_bytes(&self->commands, commands.data, commands.size);
    if (self->commands.failed) {
        myco_free(self);
        return MYCO_ENOMEM;
    }
    self->core = core;
    self->copy = copy;
    self->flags = flags;
    self->epoch = myco_hypha_epoch(copy->hypha);
    self->started_ms = myco_now_ms(core->env);
    self->token = ++core->serve->next_token;
    if (token->number) *token->number = self->token;
    myco_map_put(&core->serve->tokens, self->token, myco_memdup(token, sizeof *token));
    myco_list_append(&core->scripts->long_runs, &self->link);
    myco_hypha_lock(copy->hypha, true);
    myco_timer_init(&self->step, core->env, step, self);
    myco_timer_start(&self->step, 0, 0);
    return 0;
}

struct redis_long_script *redis_long_script(const struct redis_run *run)
{
    if (run->long_run) return &run->long_run->script;
    MYCO_LIST_EACH (link, &run->core->scripts->long_runs) {
        struct redis_long_run *self = MYCO_CONTAINER(link, struct redis_long_run, link);
        if (self->copy == run->copy) return &self->script;
    }
    return NULL;
}

void redis_long_cancel(struct myco_core *core, const struct core_hypha *copy)
{
    MYCO_LIST_EACH (link, &core->scripts->long_runs) {
        struct redis_long_run *self = MYCO_CONTAINER(link, struct redis_long_run, link);
        if (!copy || self->copy == copy) end(self, MYCO_EUNAVAILABLE);
    }
}

void redis_long_review(struct myco_core *core)
{
    MYCO_LIST_EACH (link, &core->scripts->long_runs) {
        struct redis_long_run *self = MYCO_CONTAINER(link, struct redis_long_run, link);
        if (!is_primary(self)) end(self, MYCO_EUNAVAILABLE);
    }
}
