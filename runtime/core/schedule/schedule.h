/* What the host asks to be kept for later. Loop thread only, but for the check. */
#ifndef MYCO_CORE_LATER_LATER_H
#define MYCO_CORE_LATER_LATER_H

#include "core/core.h"

/* EINVAL, ETOOBIG: what can be told without asking anyone. */
int core_later_check(const struct myco_schedule *later, struct myco_err *err);
/* Writes the record (stream/timed.h) of a checked PUBLISH, CRON or PUSH. Any thread. */
void core_later_write_record(const struct myco_schedule *later, struct myco_buf *out);
/* Checked by the caller; everything is copied. */
void myco_core_later(
    struct myco_core *core, const struct myco_schedule *later, myco_result_cb cb, void *data);

#endif
