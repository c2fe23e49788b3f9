/* Reports that this node rejoined with a new ID after its data was corrupted: where the old data
 * is, and whether it had the only replica of some shards. */
#include <inttypes.h>
#include <string.h>

#include "core/common/context.h"
#include "core/common/event_log.h"
#include "core/lifecycle/lifecycle.h"

/* True if this node's former ID (found by name) is in sync, and no other in-sync node runs. */
static bool held_only_replica(const struct myco_core *core, const struct myco_replica_set *set)
{
    bool was_in_sync = false;
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        uint64_t id = set->in_sync[i].node;
        const struct myco_member_record *record = myco_state_member(core->state, id);
        bool is_former_self =
            record && id != core->identity.id && strcmp(record->name, core->name) == 0;
        if (!is_former_self && myco_swim_is_live(core->swim, id)) return false;
        was_in_sync |= is_former_self;
    }
    return was_in_sync;
}

void myco_core_report_rejoin(struct myco_core *core, const char *dir)
{
    struct event_builder event = event_builder(MYCO_EVENT_NODE_REJOINED, core->name);
    uint64_t sole_copy_count = 0;
    MYCO_STATE_EACH_SHARD (at, core->state)
        if (at.septum->options.kind != MYCO_SEPTUM_CACHE)
            sole_copy_count += held_only_replica(core, &at.shard->set);
    event_add_text(&event, "folder", dir);
    event_add_number(&event, "alone", sole_copy_count);
    if (sole_copy_count)
        event_log_emit(core->event_log, &event,
            "%s rejoined as a new node because its data was corrupted; no other running node has "
            "the data of %" PRIu64 " of its shards. The old data is now in %s",
            core->name, sole_copy_count, dir);
    else
        event_log_emit(core->event_log, &event,
            "%s rejoined as a new node because its data was corrupted; the old data is now in %s",
            core->name, dir);
}
