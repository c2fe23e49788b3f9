/* Applies changes to the replica sets of shards: their targets, in-sync replicas and primary. Every
 * requested change is a compare-and-set on (epoch, version). */
#include "consensus/state/replica_sets.h"

#include <string.h>

#include "base/array.h"
#include "consensus/state/internal.h"

static void remove_holder(struct myco_replica_holder *holders, uint8_t *count, uint64_t node)
{
    for (uint8_t i = 0; i < *count; i++) {
        if (holders[i].node != node) continue;
        MYCO_ARRAY_REMOVE(holders, *count, i, 1);
        return;
    }
}

bool myco_shard_has_target_node(const struct myco_shard_record *shard, uint64_t node)
{
    return myco_array_has_u64(shard->target_nodes, shard->target_count, node);
}

uint64_t myco_shard_surplus_replica(const struct myco_shard_record *shard)
{
    const struct myco_replica_set *set = &shard->set;
    if (shard->target_count == 0) return 0;
    for (uint8_t i = 0; i < shard->target_count; i++)
        if (!myco_set_has_in_sync(set, shard->target_nodes[i], 0)) return 0;
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        uint64_t node = set->in_sync[i].node;
        if (node != set->primary && !myco_shard_has_target_node(shard, node)) return node;
    }
    return 0;
}

bool myco__sets_update_joining(const struct myco_state *state, struct myco_shard_record *shard)
{
    struct myco_replica_holder joining[MYCO_REPLICAS_MAX] = {{0}};
    uint8_t joining_count = 0;
    for (uint8_t i = 0; i < shard->target_count; i++) {
        const struct myco_member_record *member =
            myco__current_member(state, shard->target_nodes[i]);
        if (!member || myco_set_has_in_sync(&shard->set, member->id, 0)) continue;
        joining[joining_count++] = (struct myco_replica_holder){member->id, member->generation};
    }
    bool is_unchanged = joining_count == shard->set.joining_count &&
                        memcmp(joining, shard->set.joining, joining_count * sizeof *joining) == 0;
    memcpy(shard->set.joining, joining, sizeof joining);
    shard->set.joining_count = joining_count;
    return !is_unchanged;
}

/* Starts a shard that has no replica. A new shard is empty, so all assigned nodes are in sync. One
 * that is loaded from the object store starts on the first node, and the others copy it. */
static void init_replica_set(struct myco_state *state, const struct myco_septum_record *septum,
    struct myco_shard_record *shard)
{
    struct myco_replica_set *set = &shard->set;
    set->in_sync_count = 0;
    for (uint8_t i = 0; i < shard->target_count && !(shard->from_store && set->in_sync_count);
         i++) {
        const struct myco_member_record *member =
            myco__current_member(state, shard->target_nodes[i]);
        if (member)
            set->in_sync[set->in_sync_count++] =
                (struct myco_replica_holder){member->id, member->generation};
    }
    set->primary = set->in_sync_count ? set->in_sync[0].node : 0;
    if (set->primary) myco__shard_next_epoch(state, septum, shard);
}

static void apply_placement_targets(
    struct myco_state *state, struct myco_septum_record *septum, uint32_t index)
{
    struct myco_shard_record *shard = &septum->shards[index];
    struct myco_replica_set *set = &shard->set;
    bool keeps_primary = myco_shard_has_target_node(shard, set->primary) &&
                         myco__current_member(state, set->primary);
    bool has_changed = set->in_sync_count == 0 || (shard->from_store && !keeps_primary);
    if (has_changed) init_replica_set(state, septum, shard);
    has_changed |= myco__sets_update_joining(state, shard);
    if (has_changed) set->version++;
}

void myco__sets_apply_placement(struct myco_state *state, struct myco_reader *in)
{
    while (myco_read_left(in) && !in->failed) {
        struct myco_septum_record *septum = myco_state_septum(state, myco_read_u64(in));
        uint32_t index = myco_read_u32(in);
        uint8_t count = myco_read_u8(in);
        uint64_t targets[MYCO_REPLICAS_MAX] = {0};
        for (uint8_t i = 0; i < count; i++) {
            uint64_t target = myco_read_u64(in);
            if (i < MYCO_REPLICAS_MAX) targets[i] = target;
        }
        if (in->failed || !septum || index >= septum->options.shard_count ||
            count > MYCO_REPLICAS_MAX)
            continue;
        memcpy(septum->shards[index].target_nodes, targets, sizeof targets);
        septum->shards[index].target_count = count;
        apply_placement_targets(state, septum, index);
        if (state->events.on_shard) state->events.on_shard(septum, index, state->events.data);
    }
}

static bool shrink_in_sync(struct myco_state *state, struct myco_shard_record *shard, uint64_t node)
{
    if (node == shard->set.primary || shard->set.in_sync_count < 2 ||
        !myco_set_has_in_sync(&shard->set, node, 0))
        return false;
    remove_holder(shard->set.in_sync, &shard->set.in_sync_count, node);
    myco__sets_update_joining(state, shard);
    return true;
}

static bool add_to_in_sync_set(
    struct myco_state *state, struct myco_shard_record *shard, uint64_t node, uint64_t generation)
{
    struct myco_replica_set *set = &shard->set;
    if (!myco__is_current_run(state, node, generation) || !myco_set_is_joining(set, node))
        return false;
    if (set->in_sync_count == MYCO_REPLICAS_MAX || myco_set_has_in_sync(set, node, 0)) return false;
    set->in_sync[set->in_sync_count++] = (struct myco_replica_holder){node, generation};
    myco__sets_update_joining(state, shard);
    return true;
}

static bool promote_replica(struct myco_state *state, const struct myco_septum_record *septum,
    struct myco_shard_record *shard, uint64_t node, bool replace)
{
    struct myco_replica_set *set = &shard->set;
    if (node == set->primary || !myco_set_has_in_sync(set, node, 0) ||
        !myco__current_member(state, node))
        return false;
    uint64_t old_primary = set->primary;
    set->primary = node;
    myco__shard_next_epoch(state, septum, shard);
    /* A restarted new primary must first compare its data with the old one, so keep that. */
    if (myco_state_is_unverified(state, node)) replace = false;
    if (replace || !myco__current_member(state, old_primary))
        remove_holder(set->in_sync, &set->in_sync_count, old_primary);
    myco__sets_update_joining(state, shard);
    return true;
}

static bool reset_cache_shard(
    const struct myco_septum_record *septum, struct myco_shard_record *shard)
{
    if (septum->options.kind != MYCO_SEPTUM_CACHE || shard->from_store || !shard->set.primary)
        return false;
    shard->set.in_sync_count = 0;
    shard->set.primary = 0;
    return true;
}

static bool apply_set_change(struct myco_state *state, const struct myco_septum_record *septum,
    struct myco_shard_record *shard, uint8_t change, uint64_t node, uint64_t generation)
{
    switch (change) {
    case MYCO_SET_SHRINK: return shrink_in_sync(state, shard, node);
    case MYCO_SET_EXPAND: return add_to_in_sync_set(state, shard, node, generation);
    case MYCO_SET_PRIMARY: return promote_replica(state, septum, shard, node, false);
    case MYCO_SET_REPLACE: return promote_replica(state, septum, shard, node, true);
    case MYCO_SET_LOADED:
        if (node != shard->set.primary || !shard->from_store) return false;
        shard->from_store = false;
        return true;
    case MYCO_SET_FORGET: return reset_cache_shard(septum, shard);
    case MYCO_SET_INCOMPLETE:
        if (node != shard->set.primary || shard->from_store) return false;
        shard->lost_writes_epoch = shard->set.epoch;
        return true;
    default: return false;
    }
}

void myco__replica_sets_apply_changes(
    struct myco_state *state, struct myco_reader *in, struct myco_command_result *result)
{
    while (myco_read_left(in) && !in->failed) {
        uint8_t change = myco_read_u8(in);
        struct myco_septum_record *septum = myco_state_septum(state, myco_read_u64(in));
        uint32_t index = myco_read_u32(in);
        uint64_t epoch = myco_read_u64(in), version = myco_read_u64(in);
        uint64_t node = myco_read_u64(in), generation = myco_read_u64(in);
        if (in->failed || !septum || index >= septum->options.shard_count) continue;
        struct myco_shard_record *shard = &septum->shards[index];
        if (shard->set.epoch != epoch || shard->set.version != version ||
            !apply_set_change(state, septum, shard, change, node, generation)) {
            result->status = MYCO_ECONFLICT;
            continue;
        }
        shard->set.version++;
        result->value++;
        if (state->events.on_shard) state->events.on_shard(septum, index, state->events.data);
    }
}

/* Returns whether a resharding is copying keys into this septum. If one of its replicas may have
 * lost keys, the caller starts a new epoch, which restarts the copy (myco_reshard_is_stale()). */
static bool is_being_filled(const struct myco_state *state, const struct myco_septum_record *septum)
{
    return septum->is_hidden && myco_state_feature(state, MYCO_FEATURE_LIVENESS) &&
           septum->reshard_count > myco_state_visible_septum(state, septum->id)->reshard_count;
}

/* Updates the replica set for a restarted node, and returns whether it changed. The replica stays
 * in sync only if its disk is intact (`clean`), and one of these holds: the durability level is
 * `disk`, or it is a durable shard's last replica (even if it may have lost its newest writes). */
static bool update_set_on_restart(struct myco_state *state, const struct myco_septum_record *septum,
    struct myco_shard_record *shard, uint64_t node, uint64_t generation, bool clean)
{
    struct myco_replica_set *set = &shard->set;
    bool has_changed = false;
    if (myco_set_has_in_sync(set, node, 0) && !myco_set_has_in_sync(set, node, generation)) {
        has_changed = true;
        bool is_last_replica =
            set->in_sync_count == 1 && septum->options.kind == MYCO_SEPTUM_DURABLE;
        if (clean && (septum->options.level == MYCO_LEVEL_DISK || is_last_replica)) {
            for (uint8_t i = 0; i < set->in_sync_count; i++)
                if (set->in_sync[i].node == node) set->in_sync[i].generation = generation;
            if (set->primary == node || is_being_filled(state, septum))
                myco__shard_next_epoch(state, septum, shard);
        } else {
            remove_holder(set->in_sync, &set->in_sync_count, node);
            if (set->primary == node) set->primary = set->in_sync_count ? set->in_sync[0].node : 0;
            if (set->in_sync_count) myco__shard_next_epoch(state, septum, shard);
        }
    }
    return myco__sets_update_joining(state, shard) || has_changed;
}

void myco__sets_on_restart(struct myco_state *state, uint64_t node, uint64_t generation, bool clean)
{
    MYCO_STATE_EACH_SHARD (at, state) {
        if (!update_set_on_restart(state, at.septum, at.shard, node, generation, clean)) continue;
        at.shard->set.version++;
        if (state->events.on_shard) state->events.on_shard(at.septum, at.index, state->events.data);
    }
}

void myco__replica_sets_on_leave(struct myco_state *state, uint64_t node)
{
    MYCO_STATE_EACH_SHARD (at, state) {
        /* Keep the replica in the set while a restarted primary needs it for verification. */
        bool needed = myco_state_is_unverified(state, at.shard->set.primary);
        bool changed = !needed && shrink_in_sync(state, at.shard, node);
        changed |= myco__sets_update_joining(state, at.shard);
        if (!changed) continue;
        at.shard->set.version++;
        if (state->events.on_shard) state->events.on_shard(at.septum, at.index, state->events.data);
    }
}

void myco_command_member_placed(struct myco_buf *out, uint64_t id, uint64_t generation)
{
    myco_buf_u64(out, id);
    myco_buf_u64(out, generation);
}

/* Reads the members that shard placement has considered, except those that have restarted since. */
void myco__load_placed_generations(struct myco_state *state, struct myco_reader *in)
{
    while (myco_read_left(in) && !in->failed) {
        uint64_t id = myco_read_u64(in), generation = myco_read_u64(in);
        struct myco_member_record *member = myco_map_get(&state->members, id);
        if (!in->failed && member && member->generation == generation)
            member->generation_at_last_placement = generation;
    }
}

/* The snapshot section has the format of the PLACED command. */
void myco__placed_generations_save(const struct myco_state *state, struct myco_buf *out)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members)
        if (member->generation_at_last_placement)
            myco_command_member_placed(out, member->id, member->generation_at_last_placement);
}
