/* Requests to a cluster that has not formed yet. */
#ifndef MYCO_CORE_DUTY_UNFORMED_H
#define MYCO_CORE_DUTY_UNFORMED_H

#include "core/internal.h"

/* Returns EUNAVAILABLE with the reason while the object store may still supply the cluster's septa,
 * policies and users, so that the replicated state is not known to be empty. `err` may be NULL. */
int core_unformed(struct myco_core *core, struct myco_err *err);
/* Like myco_core_submit(), but first waits for the cluster to form. */
void core_unformed_submit(struct myco_core *core, uint8_t kind, struct myco_buf *body,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_unformed_close(struct myco_core *core);

#endif
