/* What is agreed on, as this node asks for it: elections, locks, observers. */
#ifndef MYCO_CORE_DUTY_DUTY_H
#define MYCO_CORE_DUTY_DUTY_H

#include "core/internal.h"

struct core_duty {
    struct myco_list campaigns;
    struct myco_map campaigns_by_name; /* hash of a name → the newest campaign, and so on */
    uint32_t unsent_campaigns;
    struct myco_list given_up; /* elections that this node gives up, until the log says so */
    struct myco_list observers;
    uint64_t held_changes; /* of the state, when held_count was counted */
    uint32_t held_count;
    struct myco_map locks; /* ticket → struct myco_core_lock */
    uint64_t next_ticket;
    struct myco_list held_commands; /* unformed.c */
    unsigned held_command_count;
};

/* ── observe.c ── */

void core_observe_election(struct myco_core *core, const struct myco_election_record *election);
void core_observe_close(struct myco_core *core);

/* ── locks.c ── */

void core_locks_event(struct myco_core *core, const struct myco_lock_record *lock,
    const struct myco_lock_entry *entry);
void core_locks_lease(struct myco_core *core); /* gained or lost */
void core_locks_tick(struct myco_core *core);
void core_locks_close(struct myco_core *core);
bool core_locks_any(const struct myco_core *core); /* held or waited for */
/* Like myco_core_unlock(). `cb` runs later: with 0 once the release is committed, with EUNKNOWN
 * after the timeout (0: the default), or with ECLOSED. */
void core_lock_release(
    struct myco_core_lock *lock, unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── campaigns.c ── */

void core_duties_election(struct myco_core *core, const struct myco_election_record *election);
void core_duties_lease(struct myco_core *core); /* gained or lost */
void core_duties_tick(struct myco_core *core);
void core_duties_features(struct myco_core *core); /* some are active now */
void core_duties_close(struct myco_core *core);
uint32_t core_duties_held(struct myco_core *core);
bool core_duty_stands(const struct myco_election_record *election, uint64_t node); /* in the log */
bool core_duty_ours(struct myco_core *core, const char *name, uint64_t *epoch); /* lease or not */
bool core_duty_held(struct myco_core *core, const char *name,
    uint64_t *epoch); /* leads it now, under a valid lease */

#endif
