/* What the cluster knows about restarted nodes (feature compare_replicas).
 *
 * A node that restarts is `is_unverified`: its disk may hold less than it acknowledged. It logs
 * VERIFIED once each of its in-sync replicas has been compared with the others. A primary that
 * finds no complete replica marks its shard as incomplete for its own epoch. See
 * core/replication/replica_compare.c.
 *
 *   in JOIN       u64 start_id, u64 newest epoch in the node's journal
 *   snapshot      u32 count, each: u64 member, u64 start_id, u8 unverified
 *                 u32 count, each: u64 septum, u32 shard (incomplete in its current epoch) */
#include "consensus/state/internal.h"

const char myco_rolled_back_message[] =
    "this node's data directory is an outdated copy: start the "
    "node again, or move the directory away to join as a new node";

void myco_command_join_add_start_id(struct myco_buf *out, uint64_t start_id, uint64_t newest_epoch)
{
    myco_buf_u64(out, start_id);
    myco_buf_u64(out, newest_epoch);
}

bool myco__check_join_restart(struct myco__apply_context *apply, struct myco_member_record *joiner)
{
    struct myco_state *state = apply->state;
    const struct myco_member_record *known_member = apply->sender;
    uint64_t process_start_id = myco_read_u64(&apply->in), newest_epoch = myco_read_u64(&apply->in);
    if (apply->in.failed || !myco_state_feature(state, MYCO_FEATURE_COMPARE_REPLICAS)) return true;
    bool same_generation = known_member && known_member->generation == joiner->generation;
    if (same_generation && known_member->process_start_id &&
        known_member->process_start_id != process_start_id)
        return false;
    joiner->process_start_id = process_start_id;
    joiner->is_unverified = same_generation ? known_member->is_unverified : known_member != NULL;
    /* Moves past the epochs in the node's journal, so a rolled-back Raft log reuses none. */
    uint64_t first_epoch = MYCO_EPOCH(state->incarnation, 0);
    if (newest_epoch <= first_epoch + state->epoch_counter ||
        newest_epoch >= MYCO_EPOCH(state->incarnation + 1, 0))
        return true;
    state->epoch_counter = newest_epoch - first_epoch;
    /* Revoke all locks: lost Raft entries may have granted any, and shards trust this state. */
    if (myco_state_feature(state, MYCO_FEATURE_OUTBOX)) myco__locks_revoke_all(state);
    return true;
}

int myco__apply_replicas_verified(struct myco__apply_context *apply)
{
    const struct myco_state_events *events = &apply->state->events;
    if (!apply->sender)
        return myco__reject(apply, MYCO_ENOTFOUND, "the node is not a member of the cluster");
    apply->sender->is_unverified = false;
    if (events->on_member) events->on_member(apply->sender->id, events->data);
    return 0;
}

bool myco_state_is_unverified(const struct myco_state *state, uint64_t node)
{
    const struct myco_member_record *member = myco_state_member(state, node);
    return member && member->is_unverified;
}

bool myco_shard_is_incomplete(const struct myco_shard_record *shard)
{
    return shard->lost_writes_epoch && shard->lost_writes_epoch == shard->set.epoch;
}

void myco__restart_verification_save(const struct myco_state *state, struct myco_buf *out)
{
    struct myco_buf encoded_shards = {0};
    uint32_t shard_count = 0;
    myco_buf_u32(out, state->members.count);
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members) {
        myco_buf_u64(out, member->id);
        myco_buf_u64(out, member->process_start_id);
        myco_buf_u8(out, member->is_unverified);
    }
    MYCO_STATE_EACH_SHARD (at, state) {
        if (!myco_shard_is_incomplete(at.shard)) continue;
        myco_buf_u64(&encoded_shards, at.septum->id);
        myco_buf_u32(&encoded_shards, at.index);
        shard_count++;
    }
    myco_buf_u32(out, shard_count);
    myco_buf_append(out, &encoded_shards);
    myco_buf_free(&encoded_shards);
}

void myco__restart_verification_load(struct myco_state *state, struct myco_reader *in)
{
    for (uint32_t count = myco_read_u32(in); count > 0 && !in->failed; count--) {
        struct myco_member_record *member = myco_map_get(&state->members, myco_read_u64(in));
        in->failed |= !member;
        if (!member) return;
        member->process_start_id = myco_read_u64(in);
        member->is_unverified = myco_read_u8(in) != 0;
    }
    for (uint32_t count = myco_read_u32(in); count > 0 && !in->failed; count--) {
        struct myco_septum_record *septum = myco_state_septum(state, myco_read_u64(in));
        uint32_t index = myco_read_u32(in);
        in->failed |= !septum || index >= septum->options.shard_count;
        if (in->failed || !septum) return;
        septum->shards[index].lost_writes_epoch = septum->shards[index].set.epoch;
    }
}
