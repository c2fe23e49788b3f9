/* What the supervisor of scripts and modules needs beyond the public API. Implemented in node/api/.
 * Call these functions on the event-loop thread. */
#pragma once

#include "mycorrizal.h"

/* See myco_core_report_module(). */
void myco__report_module(struct myco *node, const char *name, unsigned event, const char *reason);
/* See myco_bus_unhandled_count() and myco_bus_set_queue_limit(). */
size_t myco__sub_unhandled(const struct myco_sub *sub);
void myco__sub_set_queue_limit(struct myco_sub *sub, enum myco_slow slow, size_t waiting_max);
