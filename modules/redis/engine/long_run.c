/* Runs slow Redis commands on a coroutine, a slice per event-loop iteration. It first locks the
 * shard and waits for pending writes, so pointers into the table stay valid. It logs its writes
 * only at the end, so a cancelled run has no effect, and its caller retries. */
#include "redis/engine/long_run.h"

#include "env/coroutine.h"
#include "redis/engine/script_cache.h"
#include "redis/engine/work_budget.h"

#define WORK_UNITS_PER_SLICE 200000 /* work units per loop iteration: about 2 ms */
#define REPORT_INTERVAL_MS   100    /* between "still running" reports to the caller */
#define DRAIN_TIMEOUT_MS     2000   /* longest wait for earlier writes to commit */

struct redis_long_run {
    struct myco_list link;
    struct redis_instance *instance;
    struct core_shard shard;
    struct myco_buf commands;
    unsigned flags;
    uint64_t token_id; /* identifies the caller; from hold_token() */
    uint64_t epoch, started_ms, reported_ms;
    uint64_t memory_baseline;
    struct myco_timer step_timer;
    struct myco_coroutine *coroutine; /* NULL unless the run is paused or executing */
    struct redis_run run;
    struct redis_run_progress progress;
    struct redis_long_script script;
};

bool redis_long_run_yield_to_loop(struct redis_run *run)
{
    if (!run->status) myco_coroutine_yield(run->long_run->coroutine);
    run->work_max = run->work_units + WORK_UNITS_PER_SLICE;
    return !run->status;
}

void redis_on_budget_exceeded(struct redis_run *run)
{
    if (run->long_run) {
        /* A cancellation is recorded in run->status. */
        (void)redis_long_run_yield_to_loop(run);
    } else if (!run->status) {
        run->status = REDIS_OVER_WORK_BUDGET;
    }
}

static void execute_commands(void *data)
{
    struct redis_long_run *self = data;
    bool is_atomic = self->run.is_atomic;
    self->progress = redis_run_execute(
        &self->run, myco_buf_as_slice(&self->commands), is_atomic ? UINT32_MAX : 1, is_atomic);
}

static int reply_script_killed(struct redis_long_run *self, const struct core_token *token)
{
    struct redis_run *run = &self->run;
    myco_buf_clear(&run->reply);
    myco_resp_error(&run->reply,
        "%s Script killed by user with %s KILL, and none of %s writes were applied",
        run->is_atomic ? "EXECABORT" : "ERR", self->script.killed_by,
        run->is_atomic ? "the transaction's" : "its");
    return redis_run_reply_error(run, myco_buf_as_slice(&self->commands), self->flags, token);
}

/* Ends a long-running command or script: commits it if `status` is 0, and otherwise cancels it. */
static void finish_long_run(struct redis_long_run *self, int status)
{
    struct core_token *token = redis_core.take_token(self->instance->host.core, self->token_id);
    myco_list_remove(&self->link);
    myco_timer_stop(&self->step_timer);
    while (self->coroutine) {
        self->run.status = status;
        if (!myco_coroutine_resume(self->coroutine)) self->coroutine = NULL;
    }
    myco_shard_set_locked(self->shard.shard, false);
    if (token && self->script.killed_by)
        status = reply_script_killed(self, token);
    else if (token && !status)
        status = redis_run_finish(
            &self->run, myco_buf_as_slice(&self->commands), self->flags, self->progress, token);
    if (self->run.long_run) redis_run_free(&self->run);
    if (token && status)
        redis_core.respond(
            token, &(struct myco_result){.status = status, .message = myco_strerror(status)});
    myco_free(token);
    myco_buf_free(&self->commands);
    myco_free(self);
}

static bool is_still_primary_in_epoch(const struct redis_long_run *self)
{
    return myco_state_septum(self->instance->host.state, self->shard.septum) &&
           myco_shard_is_serving(self->shard.shard) &&
           myco_shard_last_epoch(self->shard.shard) == self->epoch;
}

static void send_busy_notice_if_due(struct redis_long_run *self, const struct core_token *token)
{
    uint64_t now_ms = myco_now_ms(self->instance->host.env);
    if (!(self->flags & REDIS_CALLER_HANDLES_EBUSY) ||
        now_ms < self->reported_ms + REPORT_INTERVAL_MS)
        return;
    self->reported_ms = now_ms;
    redis_core.respond(
        token, &(struct myco_result){
                   .status = MYCO_EBUSY, .count = REDIS_STATUS_IN_PROGRESS, .message = ""});
}

static void step_long_run(void *data)
{
    struct redis_long_run *self = data;
    struct redis_instance *instance = self->instance;
    const struct core_token *token = redis_core.find_token(instance->host.core, self->token_id);
    const struct myco_shard *shard = self->shard.shard;
    bool is_draining =
        !self->coroutine && myco_shard_applied_offset(shard) != myco_shard_last_offset(shard);
    if (!token || !is_still_primary_in_epoch(self) || self->script.killed_by ||
        (is_draining && myco_now_ms(instance->host.env) > self->started_ms + DRAIN_TIMEOUT_MS)) {
        finish_long_run(self, MYCO_EUNAVAILABLE);
        return;
    }
    redis_core.stay_awake(instance->host.core);
    if (is_draining) {
        myco_timer_start(&self->step_timer, 1, 0);
        return;
    }
    send_busy_notice_if_due(self, token);
    const struct myco_septum_record *septum =
        myco_state_septum(instance->host.state, self->shard.septum);
    if (!self->coroutine) {
        redis_run_begin(&self->run, instance, &self->shard, septum, self->flags);
        self->run.long_run = self;
        self->run.work_max = WORK_UNITS_PER_SLICE;
        self->coroutine = myco_coroutine_new(execute_commands, self);
    }
    if (!self->coroutine) {
        finish_long_run(self, MYCO_ENOMEM);
        return;
    }
    self->run.septum = septum;
    if (self->run.may_write &&
        redis_core.is_memory_exhausted(instance->host.core, &self->memory_baseline) &&
        !self->run.status)
        self->run.status = MYCO_ENOMEM;
    if (myco_coroutine_resume(self->coroutine)) {
        myco_timer_start(&self->step_timer, 0, 0);
        return;
    }
    self->coroutine = NULL;
    finish_long_run(self, redis_core.check_primary(instance->host.core, self->shard.septum));
}

int redis_long_run_start(struct redis_instance *instance, const struct core_shard *shard,
    struct myco_slice commands, unsigned flags, const struct core_token *token)
{
    if (instance->is_closing) return MYCO_EUNAVAILABLE;
    if (myco_shard_is_locked(shard->shard)) return redis_busy_error_code(flags);
    struct redis_long_run *self = myco_alloc(sizeof *self);
    myco_buf_bytes(&self->commands, commands.data, commands.size);
    if (!self->commands.failed) self->token_id = redis_core.hold_token(instance->host.core, token);
    if (!self->token_id) {
        int status = self->commands.failed ? MYCO_ENOMEM : MYCO_EUNAVAILABLE;
        myco_buf_free(&self->commands);
        myco_free(self);
        return status;
    }
    self->instance = instance;
    self->shard = *shard;
    self->flags = flags;
    self->epoch = myco_shard_last_epoch(shard->shard);
    self->started_ms = myco_now_ms(instance->host.env);
    myco_list_append(&instance->long_runs, &self->link);
    myco_shard_set_locked(shard->shard, true);
    myco_timer_init(&self->step_timer, instance->host.env, step_long_run, self);
    myco_timer_start(&self->step_timer, 0, 0);
    return 0;
}

struct redis_long_script *redis_long_script(const struct redis_run *run)
{
    if (run->long_run) return &run->long_run->script;
    MYCO_LIST_EACH (link, &run->instance->long_runs) {
        struct redis_long_run *self = MYCO_CONTAINER(link, struct redis_long_run, link);
        if (self->shard.replica == run->shard.replica) return &self->script;
    }
    return NULL;
}

void redis_long_run_cancel(struct redis_instance *instance, const struct core_replica *replica)
{
    MYCO_LIST_EACH (link, &instance->long_runs) {
        struct redis_long_run *self = MYCO_CONTAINER(link, struct redis_long_run, link);
        if (!replica || self->shard.replica == replica) finish_long_run(self, MYCO_EUNAVAILABLE);
    }
}

void redis_long_run_cancel_stale(struct redis_instance *instance)
{
    MYCO_LIST_EACH (link, &instance->long_runs) {
        struct redis_long_run *self = MYCO_CONTAINER(link, struct redis_long_run, link);
        if (!is_still_primary_in_epoch(self)) finish_long_run(self, MYCO_EUNAVAILABLE);
    }
}
