/* The functions of context.h that concern the node as a whole. */
#include "core/common/context.h"
#include "core/common/subsystem.h"

void core_fail_node_permanently(struct myco_core *core, int status, const char *message)
{
    if (core->failed) return;
    if (core->options.store_lease_ms && core->joined && status == MYCO_EDENIED) {
        core->is_expelled = true;
        return;
    }
    MYCO_ERROR(core->env->log, "nodosum", "this node has stopped participating in the cluster",
        "reason=\"%s\"", message);
    core->failed = true;
    myco_err(&core->failure, status, "%s", message);
    CORE_NOTIFY_REVERSE(core, on_failed);
    if (core->events.on_failed) core->events.on_failed(status, message, core->events.data);
}

void core_ignore_result(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
}

void core_call_back_with_error(int status, const char *message, myco_result_cb cb, void *data)
{
    cb(&(struct myco_result){.status = status, .message = message}, data);
}

void core_schedule_state_refresh(struct myco_core *core)
{
    core->ticks_to_skip = 0;
    core_note_activity(core);
    if (core->is_refresh_scheduled || !core->swim) return;
    core->is_refresh_scheduled = true;
    myco_defer(core->env, &core->refresh, core->refresh.cb, core);
}

void core_idle_wake_soon(struct myco_core *core)
{
    core->wakes_on_activity = false;
    core->wakes_peers = true;
    myco_defer(core->env, &core->wake_up, core->wake_up.cb, core);
}

int core_check_not_failed(const struct myco_core *core, struct myco_err *err)
{
    if (!core->failed) return 0;
    return myco_err(err, MYCO_ECLOSED, "the node has stopped: %s", core->failure.message);
}

int core_check_formed(const struct myco_core *core, struct myco_err *err)
{
    if (core_is_client_node(core) && !core->joined)
        return myco_err(err, MYCO_EUNAVAILABLE, "this client node has not joined a cluster yet");
    /* Also pass a restarted member that has yet to replay the cluster's creation (INIT): its
     * commands are logged after INIT anyway. */
    if (!core->options.store || core->state->cluster || core->is_cluster_id_committed) return 0;
    return myco_err(err, MYCO_EUNAVAILABLE, "%s", core->unformed_message);
}
