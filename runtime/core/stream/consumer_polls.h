/* For the test kit. A consumer with more partitions than messages in flight polls its partitions in
 * turn, so a message can be waiting for it while nothing happens. Such a consumer is at rest only
 * when it has polled all partitions since the last change of any stream. */
#pragma once

#include "core/common/pending_work.h"

/* Returns a number that changes with each write to a stream's replica on this node. */
uint64_t core_streams_count_writes(struct myco_core *core);
/* `targets` keeps the count of polls that each consumer must reach. Empty it after a change. */
void core_consumer_polls_add_work(
    struct myco_core *core, struct myco_map *targets, struct core_pending_work *work);
