/* See held_calls.h. */
#include "core/common/held_calls.h"

#include "consensus/leader/command_submission.h"
#include "core/common/closing.h"
#include "gossip/swim.h"

#define LEADER_SEARCH_MS 1000

struct held_call {
    struct myco_list link; /* In core->held_calls. */
    uint64_t deadline_ms;
    const void *cancel_key;
    bool is_cancelled;
    core_resume_fn *resume;
    void *data;
};

/* Pub/sub needs no quorum, so a node that finds no leader after its start stops waiting for one. */
static bool is_joining(const struct myco_core *core)
{
    uint64_t leader = myco_commands_leader(core->commands);
    bool may_have_streams = core->options.has_seeds || core->options.store ||
                            core->identity.generation > 1 ||
                            (leader && leader != core->identity.id);
    return may_have_streams &&
           (leader || !core->swim || myco_swim_uptime_ms(core->swim) < LEADER_SEARCH_MS);
}

static int check_state(const struct myco_core *core, enum core_need need, struct myco_err *err)
{
    if (core->joined || core->is_closing) return 0;
    if (need != CORE_NEEDS_STREAMS) return core_check_formed(core, err);
    if (!core_is_client_node(core) && core_check_formed(core, err)) return MYCO_EUNAVAILABLE;
    if (!is_joining(core)) return 0;
    return myco_err(err, MYCO_EUNAVAILABLE,
        "this node is joining the cluster, and does not know the subjects of its streams yet");
}

/* In diskless mode, publishes and other calls wait for the same event, and must keep their order. */
static struct myco_list *list_for(struct myco_core *core, enum core_need need)
{
    bool is_shared = need == CORE_NEEDS_STREAMS && core->options.store_lease_ms;
    return &core->held_calls[is_shared ? CORE_NEEDS_STATE : need];
}

int core_check_need(struct myco_core *core, enum core_need need, struct myco_err *err)
{
    int rc = check_state(core, need, err);
    if (rc || myco_list_empty(list_for(core, need))) return rc;
    return myco_err(err, MYCO_EUNAVAILABLE, "earlier calls are still waiting: retry");
}

void core_hold_call(struct myco_core *core, enum core_need need, unsigned timeout_ms,
    const void *cancel_key, core_resume_fn *resume, void *data)
{
    struct held_call *call = myco_alloc(sizeof *call);
    *call = (struct held_call){
        .deadline_ms = myco_now_ms(core->env) + core_timeout_ms(core, timeout_ms),
        .cancel_key = cancel_key,
        .resume = resume,
        .data = data};
    myco_list_append(list_for(core, need), &call->link);
    core_note_activity(core);
}

static void resume_call(
    struct myco_core *core, struct held_call *call, const struct myco_result *failure)
{
    struct myco_result cancelled = {MYCO_ECANCELED, myco_strerror(MYCO_ECANCELED)};
    if (call->is_cancelled) failure = &cancelled;
    myco_list_remove(&call->link);
    call->resume(core, failure, core_timeout_until(core, call->deadline_ms), call->data);
    myco_free(call);
}

static void end_calls(
    struct myco_core *core, struct myco_list *calls, const struct myco_result *failure)
{
    while (!myco_list_empty(calls))
        resume_call(core, MYCO_CONTAINER(calls->next, struct held_call, link), failure);
}

void core_held_calls_advance(struct myco_core *core)
{
    for (int need = 0; need < CORE_NEED_COUNT; need++) {
        struct myco_err err;
        struct myco_list ended;
        if (myco_list_empty(&core->held_calls[need])) continue;
        int rc = core_check_not_failed(core, &err);
        if (rc == 0) rc = check_state(core, need, &err);
        myco_list_init(&ended);
        MYCO_LIST_EACH (link, &core->held_calls[need]) {
            uint64_t deadline_ms = MYCO_CONTAINER(link, struct held_call, link)->deadline_ms;
            if (rc == MYCO_EUNAVAILABLE && myco_now_ms(core->env) < deadline_ms) continue;
            myco_list_move(&ended, link);
        }
        end_calls(
            core, &ended, rc ? &(struct myco_result){.status = rc, .message = err.message} : NULL);
    }
}

void core_held_calls_cancel(struct myco_core *core, const void *caller)
{
    MYCO_LIST_EACH_OF (struct held_call, call, &core->held_calls[CORE_NEEDS_STATE], link) {
        if (call->cancel_key != caller) continue;
        call->is_cancelled = true;
        call->deadline_ms = 0;
        core_schedule_state_refresh(core);
    }
}

void core_held_calls_take(struct myco_core *core, struct myco_core *old)
{
    for (int need = CORE_NEEDS_STREAMS; need < CORE_NEED_COUNT; need++)
        myco_list_move_all(&core->held_calls[need], &old->held_calls[need]);
}

void core_held_calls_close(struct myco_core *core)
{
    struct myco_result closed = core_closing_result(core);
    for (int need = 0; need < CORE_NEED_COUNT; need++)
        end_calls(core, &core->held_calls[need], &closed);
}
