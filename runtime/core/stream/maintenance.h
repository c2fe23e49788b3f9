/* What the maintenance pass needs to know about a stream partition. */
#ifndef MYCO_CORE_STREAM_SCHEDULE_H
#define MYCO_CORE_STREAM_SCHEDULE_H

#include "core/stream/stream.h"

struct msgpack_packer;

/* The time until core_part_tick() has work, if the partition is not used in between: 0 means now,
 * and UINT64_MAX means never. It is UINT64_MAX for a copy that is not part of a stream. */
uint64_t core_part_delay_ms(const struct core_hypha *copy);

/* Updates the partition's share of the node's stream metrics (inspect.c). */
void core_part_measure(struct core_hypha *copy);

/* The topic `consumer_lag`: each consumer group of each partition whose primary is this node. */
void core_consumer_lag_pack(struct myco_core *core, struct msgpack_packer *pack);

#endif
