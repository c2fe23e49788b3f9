/* The object store, as a room (core/room.h). */
#include "core/room.h"

#include "core/internal.h"
#include "core/persist/persist.h"

static bool rests(struct myco_core *core)
{
    const struct core_persist *persist = core->persist;
    return !persist || !persist->store ||
           (myco_list_empty(&persist->held) && myco_list_empty(&persist->loads) &&
               !persist->uploading && !persist->vouched && !persist->plans_stale &&
               !persist->gather.busy);
}

static void septum_changed(struct myco_core *core, const struct myco_septum_record *septum)
{
    (void)septum;
    core_persist_changed(core);
}

static void policy_changed(
    struct myco_core *core, int kind, const struct myco_policy_version *version)
{
    (void)version;
    if (kind == MYCO_POLICY_PERSISTENCE)
        core_persist_changed(core);
    else
        core_persist_defined(core);
}

const struct core_room core_persist_room = {.open = core_persist_open,
    .rests = rests,
    .septum = septum_changed,
    .policy = policy_changed,
    .guards = core_persist_defined,
    .stop = core_persist_close};
