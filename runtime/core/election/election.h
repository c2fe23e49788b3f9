/* The interface of the election component: the elections and locks of this node. */
#pragma once

#include "core/common/context.h"

void core_locks_on_entry_changed(struct myco_core *core, const struct myco_lock_record *lock,
    const struct myco_lock_entry *entry);
void core_locks_on_lease_change(struct myco_core *core); /* The lease was gained or lost. */
bool core_has_locks(const struct myco_core *core);       /* True if any is held or awaited. */
/* Like myco_core_unlock(). `cb` runs later: with 0 once the release is committed, with EUNKNOWN
 * after the timeout (0: the default), or with ECLOSED. */
void core_lock_release(
    struct myco_core_lock *lock, unsigned timeout_ms, myco_result_cb cb, void *data);

void core_campaigns_on_lease_change(struct myco_core *core); /* The lease was gained or lost. */
uint32_t core_leadership_count(struct myco_core *core);
/* Return whether the Raft state names this node as leader of `name`. "Held" also needs a lease. */
bool core_leadership_is_granted(struct myco_core *core, const char *name, uint64_t *epoch);
bool core_leadership_is_held(struct myco_core *core, const char *name, uint64_t *epoch);
bool core_is_campaigning(const struct myco_core *core);
