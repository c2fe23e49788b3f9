/* Work accounting for commands whose cost depends on the data. */
#ifndef MYCO_CORE_REDIS_WORK_H
#define MYCO_CORE_REDIS_WORK_H

#include "core/redis/run.h"

void redis_work_exceeded(struct redis_run *run);

/* Charges `units` of work to the run. A unit is about 10 ns of CPU time: visiting one element costs
 * 1, and a key lookup or a search in a large container costs about 20.
 *
 * Returns false if the run cannot continue. The command then frees what it allocated and returns;
 * its reply and writes are discarded. A caller that cannot stop, such as a qsort() comparator, may
 * ignore the result if it checks again afterwards. */
static inline bool redis_work(struct redis_run *run, uint64_t units)
{
    run->work += units;
    if (run->work > run->work_max) redis_work_exceeded(run);
    return !run->status;
}

#endif
