/* For the test kit. A consumer with more partitions than messages in flight polls its partitions in
 * turn, so a message can be waiting for it while nothing happens. Such a consumer is at rest only
 * when it has polled all partitions since the last change of any stream. */
#include "core/stream/stream.h"

#include "core/stream/consumer.h"
#include "core/stream/stream_internal.h"

#define ROUNDS 2 /* A round skips the partitions whose earlier polls are still unanswered. */

uint64_t core_streams_count_writes(struct myco_core *core)
{
    uint64_t count = 0;
    MYCO_MAP_EACH (const struct core_replica, replica, &core->replicas)
        if (replica->stream.partition) count += myco_shard_applied_offset(replica->shard);
    return count;
}

void core_consumer_polls_add_work(
    struct myco_core *core, struct myco_map *targets, struct core_pending_work *work)
{
    MYCO_LIST_EACH_OF (const struct core_consumer, consumer, &core->streams->consumers, link) {
        if (!consumer->cb || consumer->in_flight_max >= consumer->partition_count) continue;
        uint64_t polls = 0, target = myco_map_get_u64(targets, consumer->member_id);
        for (uint32_t i = 0; i < consumer->partition_count; i++)
            polls += consumer->partitions[i].fetch_number;
        if (!target) target = polls + (uint64_t)ROUNDS * consumer->partition_count;
        myco_map_put_u64(targets, consumer->member_id, target);
        if (polls < target && consumer->requested)
            CORE_WORK_IN_PROGRESS(work, "the consumer %s is polling its stream", consumer->name);
    }
}
