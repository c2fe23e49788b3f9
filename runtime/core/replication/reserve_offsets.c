/* Reserves log offsets in advance for a primary. See consensus/state/offset_reservations.c. */
#include "base/internal_limits.h"
#include "consensus/leader/command_submission.h"
#include "core/replication/replication_internal.h"
#include "core/shards/active_replicas.h"

#define SUBMIT_TIMEOUT_MS 5000

/* A failure needs no handling: the next tick requests the reservation again. */
static void on_reservation(const struct myco_command_result *result, void *data)
{
    struct myco_core *core = data;
    if (result->status != MYCO_ECLOSED) core->replication->reserve_in_flight = false;
}

void core_reserve_shard_log_offsets(struct myco_core *core)
{
    struct myco_buf body = {0};
    uint32_t shard_count = 0;
    if (!core->joined || !myco_state_feature(core->state, MYCO_FEATURE_RESERVED_OFFSETS)) return;
    CORE_EACH_ACTIVE (replica, core) {
        uint64_t limit = myco_shard_wanted_offset_limit(replica->shard);
        if (!limit) continue;
        core_activate(replica); /* Keep visiting it until its reservation is submitted. */
        if (core->replication->reserve_in_flight || MYCO_AT_LIMIT(SHARDS_PER_COMMAND, shard_count))
            continue;
        myco_command_reserve_offsets(&body, replica->septum, replica->index,
            myco_shard_replica_set(replica->shard)->epoch, limit);
        shard_count++;
    }
    if (shard_count)
        core->replication->reserve_in_flight =
            myco_commands_submit(core->commands, MYCO_COMMAND_RESERVE, &body, SUBMIT_TIMEOUT_MS,
                on_reservation, core) == 0;
}
