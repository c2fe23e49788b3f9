/* Turns the state changes that this node observes into events (common/event_log.h), by comparing
 * each observation with the last known state. Changes from before this node joined, including those
 * in a snapshot, update that state but emit no event, because its time would be wrong. */
#pragma once

#include "core/common/context.h"

void events_on_member(
    struct myco_core *core, const struct myco_member *member, const struct myco_member *previous);
void events_on_election(struct myco_core *core, const struct myco_election_record *election);
void events_on_septum_changed(struct myco_core *core, const struct myco_septum_record *septum);
void events_on_septum_deleted(struct myco_core *core, const struct myco_septum_record *septum);
void events_on_shard(
    struct myco_core *core, const struct myco_septum_record *septum, uint32_t index);
void events_on_policy(struct myco_core *core, int kind);
void events_on_accepted_loss(struct myco_core *core, const struct myco_septum_record *septum,
    uint32_t count, const char *reason, uint64_t node);
void events_on_features(struct myco_core *core);
void events_on_raft_change(struct myco_core *core);
void events_on_raft_snapshot(struct myco_core *core, bool installed, uint64_t index);
void events_on_lease(struct myco_core *core, bool valid);
/* Records that a Raft message has arrived from the peer. */
void events_record_raft_contact(struct myco_core *core, uint64_t peer);
/* Returns the time of the peer's last Raft message, or 0. */
uint64_t events_last_contact_ms(const struct myco_core *core, uint64_t peer);
void events_tick(struct myco_core *core);

struct observed_election {
    uint64_t leader, generation, transfer_target, epoch;
    uint64_t previous_leader; /* The previous leader, or 0 if none was observed. */
    bool reported_no_leader;  /* An event has reported that the election has no leader. */
    /* Start of the leadership (wall clock); 0 if before this node joined. */
    uint64_t since_wall_ms;
    char name[MYCO_STATE_NAME_MAX + 1];
    char reason[120];
};
/* Returns NULL if nothing is known of the election. The result is valid until the next event. */
const struct observed_election *observed_election(
    const struct myco_core *core, const char *election);
