/* Idle mode: a small cluster without activity sleeps for a second at a time. See idle_sleep.c. */
#pragma once

#include "core/common/context.h"

#define CORE_IDLE_SLEEP_DURATION_MS 1000
#define CORE_IDLE_AFTER_MS          3000 /* The time without activity before the first sleep. */

/* Enters idle mode once `has_no_work` has held for a while. Call it after all other ticks. */
void core_idle_tick(struct myco_core *core, bool has_no_work);
/* Handles a MYCO_MESSAGE_LEASE. Returns false if the message is not about idle mode. */
bool core_idle_handle_message(struct myco_core *core, uint64_t from, struct myco_slice payload);
/* In idle mode, queues a peer's request until this node has a lease again. True if queued. */
bool core_idle_buffer_request(struct myco_core *core, uint64_t from, struct myco_slice request);
