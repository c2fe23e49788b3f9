/* Reports the control loops that make no progress (consensus/leader/progress.h): as events, as a
 * metric, and in the topic `health`. */
#ifndef MYCO_CORE_MEMBER_CONTROL_LOOPS_H
#define MYCO_CORE_MEMBER_CONTROL_LOOPS_H

#include "core/member/member.h"

static inline struct myco_progress *core_progress(struct myco_core *core)
{
    return &core->member->loops.progress;
}

void core_loops_tick(struct myco_core *core);
void core_loops_pack(struct myco_core *core, struct msgpack_packer *pack);

#endif
