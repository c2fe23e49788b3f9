/* Estimates what a group of writes will add to a shard, before it is logged. */
#pragma once

#include "core/common/context.h"

/* How much a group of writes grows a shard. A negative number means that it shrinks. */
struct core_growth {
    int entry_delta;
    int64_t bytes;          /* Memory, as myco_table_bytes() counts it. */
    int64_t content_bytes;  /* Only values and elements, not keys, so a rename counts as 0. */
    int64_t consumer_bytes; /* The content bytes that only track the consumers of stream values. */
};

/* Fills in `growth`, ignoring writes whose condition will fail. Returns 0 or ENOMEM. */
int core_growth_estimate(const struct core_replica *replica, const struct myco_write *writes,
    size_t count, struct core_growth *growth);
