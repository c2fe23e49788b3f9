/* The invariants of the replicated state: members, elections, locks, septa and shards. */
#include "consensus/state/invariants.h"

#include <string.h>

#include "consensus/state/internal.h"

static bool is_epoch_issued(const struct myco_state *state, uint64_t epoch)
{
    return epoch <= MYCO_EPOCH(state->incarnation, state->epoch_counter);
}

static void check_member(const struct myco_state *state, const struct myco_member_record *member)
{
    MYCO_ASSERT(member->id && myco_state_member(state, member->id) == member);
    MYCO_ASSERT(member->generation_at_last_placement <= member->generation);
    MYCO_ASSERT_IF(
        !member->has_left, myco_features_has_all(member->features, state->features_active));
    MYCO_ASSERT_IF(!myco_state_feature(state, MYCO_FEATURE_MORE_FEATURES),
        myco_features_has_all(myco_features_first_word(member->features), member->features));
    MYCO_ASSERT_IF(!member->has_left, !myco_state_is_removed(state, member->id));
}

static void check_election(
    const struct myco_state *state, const struct myco_election_record *election)
{
    MYCO_ASSERT(is_epoch_issued(state, election->epoch));
    MYCO_ASSERT_IF(election->holder, election->epoch);
    MYCO_ASSERT_IF(election->holder,
        myco__is_current_run(state, election->holder, election->holder_generation));
    MYCO_ASSERT_IF(!election->holder, !election->holder_generation);
    MYCO_ASSERT(election->candidacy_count <= election->candidate_count);
    for (uint32_t i = 0; i < election->candidate_count; i++) {
        MYCO_ASSERT(myco__current_member(state, election->candidate_ids[i]));
        MYCO_ASSERT_IF(i, election->candidate_ids[i - 1] < election->candidate_ids[i]);
    }
}

static void check_lock(const struct myco_state *state, const struct myco_lock_record *lock)
{
    uint64_t slots[MYCO_LOCK_PERMITS_MAX / 64] = {0}, epoch = 0;
    MYCO_ASSERT(lock->count >= 1 && lock->count <= MYCO_LOCK_ENTRIES_MAX);
    if (lock->kind == MYCO_LOCK_BARRIER) {
        MYCO_ASSERT(!lock->holder_count && lock->count < lock->permits);
    } else {
        /* Nobody waits while a permit is free. */
        MYCO_ASSERT(
            lock->holder_count == (lock->count < lock->permits ? lock->count : lock->permits));
    }
    for (uint32_t i = 0; i < lock->count; i++) {
        const struct myco_lock_entry *entry = &lock->entries[i];
        uint64_t slot_bit = UINT64_C(1) << entry->permit_slot % 64;
        MYCO_ASSERT(myco__is_current_run(state, entry->node, entry->generation));
        /* Permits are granted in the order of the requests. */
        MYCO_ASSERT((i < lock->holder_count) == (entry->epoch != 0));
        if (!entry->epoch) continue;
        MYCO_ASSERT(entry->epoch > epoch && is_epoch_issued(state, entry->epoch));
        MYCO_ASSERT(entry->permit_slot < lock->permits);
        MYCO_ASSERT(!(slots[entry->permit_slot / 64] & slot_bit));
        slots[entry->permit_slot / 64] |= slot_bit;
        epoch = entry->epoch;
    }
}

static void check_shard(const struct myco_state *state, const struct myco_shard_record *shard)
{
    const struct myco_replica_set *set = &shard->set;
    MYCO_ASSERT(set->in_sync_count <= MYCO_REPLICAS_MAX);
    MYCO_ASSERT(set->joining_count <= shard->target_count);
    MYCO_ASSERT(shard->target_count <= MYCO_REPLICAS_MAX);
    MYCO_ASSERT(is_epoch_issued(state, set->epoch));
    MYCO_ASSERT(shard->lost_writes_epoch <= set->epoch);
    MYCO_ASSERT(!set->primary == !set->in_sync_count);
    MYCO_ASSERT_IF(set->primary, set->epoch && myco_set_has_in_sync(set, set->primary, 0));
    MYCO_ASSERT_IF(shard->from_store, set->in_sync_count <= 1);
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        for (uint8_t earlier = 0; earlier < i; earlier++)
            MYCO_ASSERT(set->in_sync[earlier].node != set->in_sync[i].node);
    for (uint8_t i = 0; i < set->joining_count; i++) {
        const struct myco_replica_holder *joining = &set->joining[i];
        MYCO_ASSERT(!myco_set_has_in_sync(set, joining->node, 0));
        MYCO_ASSERT(myco_shard_has_target_node(shard, joining->node));
        MYCO_ASSERT(myco__is_current_run(state, joining->node, joining->generation));
    }
}

static void check_reshard(const struct myco_state *state, const struct myco_septum_record *septum)
{
    const struct myco_reshard *reshard = septum->reshard;
    const struct myco_septum_record *hidden = myco_state_septum(state, reshard->hidden_septum);
    MYCO_ASSERT(!septum->is_hidden && !septum->options.stream);
    MYCO_ASSERT(reshard->attempts >= 1);
    MYCO_ASSERT(reshard->copy_step <= reshard->step_id && is_epoch_issued(state, reshard->step_id));
    MYCO_ASSERT((reshard->phase == MYCO_RESHARD_PREPARE) == !hidden);
    if (!hidden) return;
    bool has_switched = reshard->phase == MYCO_RESHARD_RETIRE;
    const struct myco_septum_record *source = has_switched ? hidden : septum;
    const struct myco_septum_record *target = has_switched ? septum : hidden;
    MYCO_ASSERT(hidden->is_hidden && hidden->origin_id == septum->origin_id);
    MYCO_ASSERT(strcmp(hidden->name, septum->name) == 0);
    MYCO_ASSERT(target->id > source->id && target->reshard_count == source->reshard_count + 1);
    MYCO_ASSERT(target->options.shard_count == reshard->shard_count);
    /* Keys keep their versions, so the new logs must begin above all old ones. */
    for (uint32_t i = 0; i < target->options.shard_count; i++)
        MYCO_ASSERT(target->shards[i].set.offset_floor >= reshard->offset_floor);
}

static void check_septum(const struct myco_state *state, const struct myco_septum_record *septum)
{
    const struct myco_septum_record *current = myco_state_visible_septum(state, septum->id);
    MYCO_ASSERT(septum->id < state->next_septum_id);
    MYCO_ASSERT(septum->origin_id <= septum->id);
    MYCO_ASSERT(septum->options.shard_count >= 1 && septum->options.shard_count <= MYCO_SHARDS_MAX);
    MYCO_ASSERT(septum->options.min_in_sync <= septum->options.replica_count);
    MYCO_ASSERT(current && myco_state_septum_named(state, septum->name) == current);
    /* A hidden septum exists only during a resharding, to hold the new or the old shards. */
    MYCO_ASSERT_IF(
        septum->is_hidden, current->reshard && current->reshard->hidden_septum == septum->id);
    if (septum->reshard) check_reshard(state, septum);
    if (!myco_invariants_sample(septum->options.shard_count)) return;
    for (uint32_t i = 0; i < septum->options.shard_count; i++)
        check_shard(state, &septum->shards[i]);
}

static void check_policy(const struct myco_policy_record *policy)
{
    MYCO_ASSERT(policy->version_count <= MYCO_POLICY_HISTORY_MAX);
    for (uint32_t i = 1; i < policy->version_count; i++)
        MYCO_ASSERT(policy->versions[i - 1].version < policy->versions[i].version);
}

void myco_state_check_invariants(const struct myco_state *state)
{
    MYCO_ASSERT(state->septum_count <= MYCO_SEPTA_MAX);
    MYCO_ASSERT(state->removed_id_count <= MYCO_REMOVED_IDS_MAX);
    for (int kind = 0; kind < MYCO_POLICY_KIND_COUNT; kind++) check_policy(&state->policies[kind]);
    if (!myco_invariants_sample(state->members.count + state->election_count + state->locks.count +
                                state->septum_count))
        return;
    MYCO_MAP_EACH (const struct myco_member_record, member, &state->members)
        check_member(state, member);
    for (uint32_t i = 0; i < state->election_count; i++) {
        MYCO_ASSERT_IF(i, strcmp(state->elections[i - 1]->name, state->elections[i]->name) < 0);
        check_election(state, state->elections[i]);
    }
    for (uint32_t i = 0; i < state->locks.count; i++) {
        const struct myco_lock_record *lock = state->locks.list[i];
        MYCO_ASSERT(myco_state_lock(state, lock->kind, lock->name) == lock);
        if (myco_invariants_sample(lock->count)) check_lock(state, lock);
    }
    for (uint32_t i = 0; i < state->septum_count; i++) {
        MYCO_ASSERT_IF(i, state->septa[i - 1]->id < state->septa[i]->id);
        check_septum(state, state->septa[i]);
    }
}
