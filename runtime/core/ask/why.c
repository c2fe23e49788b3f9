/* Why an operation was not done in time, for people; and whether it may have been done. */
#include <stdio.h>

#include "core/ask/op.h"
#include "core/persist/persist.h"
#include "core/serve/serve.h"

bool core_op_writes(const struct core_op *op)
{
    return op->what == MYCO_REQUEST_PUT || op->what == MYCO_REQUEST_DEL ||
           op->what == MYCO_REQUEST_CHANGE || op->what == MYCO_REQUEST_COMMIT || op->writes;
}

bool core_op_lacks_feature(const struct core_op *op)
{
    const struct myco_state *state = op->core->state;
    if (op->needs && !myco_state_feature(state, op->needs)) return true;
    if (op->what == MYCO_REQUEST_TIMED) return !myco_state_feature(state, MYCO_FEATURE_TIMED);
    if (op->what == MYCO_REQUEST_STREAM) return !myco_state_feature(state, MYCO_FEATURE_STREAMS);
    return (op->what >= MYCO_REQUEST_CHANGE &&
               !myco_state_feature(state, MYCO_FEATURE_OPERATIONS)) ||
           (op->what >= MYCO_REQUEST_COMMIT && !myco_state_feature(state, MYCO_FEATURE_GROUPS));
}

static int say(char *message, size_t size, int status, const char *why)
{
    snprintf(message, size, "%s", why);
    return status;
}

static int why_cancelled(const struct core_op *op, char *message, size_t size)
{
    if (core_op_writes(op) && (op->where != CORE_OP_WAITING || op->doubted))
        return say(
            message, size, MYCO_EUNKNOWN, "cancelled after it was sent: it may have happened");
    return say(message, size, MYCO_ECANCELED, myco_strerror(MYCO_ECANCELED));
}

static int why_unanswered(const struct core_op *op, char *message, size_t size)
{
    if (!core_op_writes(op))
        return say(message, size, MYCO_ETIMEDOUT, "no answer from the primary in time");
    return say(message, size, MYCO_EUNKNOWN,
        op->core->disk_full && op->where == CORE_OP_LOCAL
            ? "there is no space left on disk: it may happen yet"
            : "no answer from the primary in time: it may have happened");
}

/* It was never taken: its hypha has no primary that serves, as far as this node sees. */
static int why_waiting(
    const struct core_op *op, const struct myco_septum_record *septum, char *message, size_t size)
{
    const struct myco_set *set = septum ? &septum->hyphae[op->hypha].set : NULL;
    const char *why = !set || !set->primary ? "no primary"
                      : myco_shard_incomplete(&septum->hyphae[op->hypha])
                          ? "its replicas lack acknowledged writes; run pulse doctor"
                      : set->primary == op->core->identity.id
                          ? "its primary, this node, does not serve yet"
                      : !core_is_up(op->core, set->primary) ? "its primary can't be reached"
                                                            : "its primary does not serve yet";
    snprintf(message, size, "hypha %u of %s: %s (%u in sync)", op->hypha,
        septum ? septum->name : "?", why, set ? set->in_sync_count : 0u);
    return MYCO_EUNAVAILABLE;
}

int core_op_why(const struct core_op *op, char *message, size_t size)
{
    struct myco_core *core = op->core;
    if (op->cancelled) return why_cancelled(op, message, size);
    if (op->where != CORE_OP_WAITING || op->doubted) return why_unanswered(op, message, size);
    const struct myco_septum_record *septum = myco_state_septum(core->state, op->septum);
    if ((septum || op->what == MYCO_REQUEST_TIMED) && core_op_lacks_feature(op))
        return say(message, size, MYCO_EVERSION,
            "a member is of an older version, which does not know this operation");
    int rc = septum && op->put.fence.name
                 ? core_fence_check(core, &op->put.fence, septum, message, size)
                 : 0;
    if (rc) return rc;
    snprintf(message, size, "%s", op->message); /* of the last refusal */
    bool ours = septum && septum->hyphae[op->hypha].set.primary == core->identity.id;
    if (ours && core_op_writes(op)) core_object_ready(core, septum, message, size);
    return *message ? MYCO_EUNAVAILABLE : why_waiting(op, septum, message, size);
}
