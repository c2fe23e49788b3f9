/* Holds commands back until the cluster has formed. Otherwise they would be applied to the empty
 * state, before the INIT command has filled it from the object store. */
#include "base/internal_limits.h"
#include "core/common/closing.h"
#include "core/election/election_internal.h"

#define POLL_INTERVAL_MS 50

struct delayed_command {
    struct myco_core *core;
    struct myco_list link; /* core->election->delayed_commands */
    struct myco_timer poll_timer;
    uint64_t deadline_ms;
    uint8_t kind;
    struct myco_buf body;
    myco_result_cb cb;
    void *data;
};

static void fail_command(struct delayed_command *delayed, int status, const char *message)
{
    myco_buf_free(&delayed->body);
    if (delayed->cb) core_call_back_with_error(status, message, delayed->cb, delayed->data);
}

static void dequeue_command(struct delayed_command *delayed)
{
    myco_timer_stop(&delayed->poll_timer);
    myco_list_remove(&delayed->link);
    delayed->core->election->delayed_command_count--;
}

static void submit_if_cluster_formed(void *data)
{
    struct delayed_command *delayed = data;
    struct myco_core *core = delayed->core;
    struct myco_err err;
    bool has_expired = myco_now_ms(core->env) >= delayed->deadline_ms;
    if (!has_expired && core_check_formed(core, NULL)) return;
    dequeue_command(delayed);
    if (core_check_formed(core, &err))
        fail_command(delayed, err.code, err.message);
    else
        myco_core_submit(core, delayed->kind, &delayed->body,
            core_timeout_until(core, delayed->deadline_ms), delayed->cb, delayed->data);
    myco_free(delayed);
}

void core_submit_when_formed(struct myco_core *core, uint8_t kind, struct myco_buf *body,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_err err;
    if (MYCO_AT_LIMIT(PENDING_COMMANDS, core->election->delayed_command_count) &&
        core_check_formed(core, &err)) {
        myco_buf_free(body);
        core_fail_later(core, err.code, err.message, cb, data);
        return;
    }
    struct delayed_command *delayed = myco_alloc(sizeof *delayed);
    *delayed = (struct delayed_command){.core = core,
        .deadline_ms = myco_now_ms(core->env) + timeout_ms,
        .kind = kind,
        .cb = cb,
        .data = data};
    myco_buf_move(&delayed->body, body);
    myco_list_append(&core->election->delayed_commands, &delayed->link);
    core->election->delayed_command_count++;
    myco_timer_init(&delayed->poll_timer, core->env, submit_if_cluster_formed, delayed);
    myco_timer_start(&delayed->poll_timer, POLL_INTERVAL_MS, POLL_INTERVAL_MS);
}

void core_delayed_commands_close(struct myco_core *core)
{
    struct myco_result closed = core_closing_result(core);
    struct myco_list *commands = &core->election->delayed_commands;
    while (!myco_list_empty(commands)) {
        struct delayed_command *delayed =
            MYCO_CONTAINER(commands->next, struct delayed_command, link);
        dequeue_command(delayed);
        fail_command(delayed, closed.status, closed.message);
        myco_free(delayed);
    }
}
