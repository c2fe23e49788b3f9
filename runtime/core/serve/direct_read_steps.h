/* The steps of a direct read of a few keys, which direct_reads.c explains. A host's thread runs them
 * without a pause. The simulator lets the event loop run between them (sim/threads.c). */
#pragma once

#include "core/serve/direct_reads.h"
#include "store/table.h"

#define CORE_READ_BATCH_KEYS_MAX 16

/* The state of one key's read. */
struct direct_read {
    struct core_gate *gate;
    const struct myco_table *table; /* NULL if other threads may not read the shard now. */
    uint64_t sequence, hash;
    enum core_direct_read_source kind;
    struct myco_table_item item;
    int status; /* The result of the lookup, before its validation. */
};

struct clock_reading {
    uint64_t lease_ns, now_ns;
};

/* Set the fields up to `step`, which starts at 0. The others need no initialisation. */
struct core_read_batch {
    struct core_gates *gates;
    const struct myco_slice *keys;
    size_t count;
    struct myco_value *values; /* These two are as for core_reads_get_many(). */
    int *statuses;
    enum { CORE_READ_BEGIN, CORE_READ_LOOK_UP, CORE_READ_CLOCK, CORE_READ_VALIDATE } step;
    struct myco_table_reader *reader;
    struct clock_reading clock;
    struct direct_read lookups[CORE_READ_BATCH_KEYS_MAX];
};

/* Runs one step, and returns whether another follows. A batch must run all its steps. */
bool core_read_batch_step(struct core_read_batch *batch);
