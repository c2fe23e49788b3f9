/* The scrub reads this node's files in the background, to find and repair damage before the files
 * are needed. A replica would otherwise never read its stream segments, and a node reads its journal
 * and its consensus log only at a start, when the intact copy in memory is gone. */
#pragma once

#include "core/stream/stream.h"

void core_scrub_open(struct myco_core *core);
void core_scrub_tick(struct myco_core *core);
void core_scrub_on_members(struct myco_core *core);
void core_scrub_free(struct myco_core *core);
