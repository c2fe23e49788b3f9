/* What pulse and the supervisor of scripts need beyond the public API. Implemented in node/api/.
 * Call these functions on the event-loop thread. */
#pragma once

#include "mycorrizal.h"

/* See myco_core_report_module(). */
void myco__report_module(struct myco *node, const char *name, unsigned event, const char *reason);
/* See myco_bus_unhandled_count() and myco_bus_set_queue_limit(). */
size_t myco__sub_unhandled(const struct myco_sub *sub);
void myco__sub_set_queue_limit(struct myco_sub *sub, enum myco_slow slow, size_t waiting_max);
/* See core_clock_reset(). */
int myco__clock_reset_async(struct myco *node, myco_result_cb cb, void *data);
