/* Deletes the records of departed members (feature forget_members). A forgotten node that returns
 * joins like a new one, unless it was removed. It is in no replica set, so its data is never served.
 *
 * The record also held the filter for duplicate commands. Two rules replace it:
 * - A command of a node without a record is rejected.
 * - JOIN starts each run of a node above all sequence numbers that earlier runs have used. So if a
 *   forgotten run joins again, even through a delayed JOIN, its old commands count as duplicates.
 *   The sender renumbers the commands that it has not sent yet (leader/command_submission.c).
 *
 *   FORGET     for each member: u64 ID, u64 generation
 *   snapshot   u64 retired_sequence_max */
#include "base/mem.h"
#include "consensus/state/internal.h"

void myco_command_forget_member(struct myco_buf *out, uint64_t id, uint64_t generation)
{
    myco_buf_u64(out, id);
    myco_buf_u64(out, generation);
}

bool myco_state_has_shard_on(const struct myco_state *state, uint64_t node)
{
    MYCO_STATE_EACH_SHARD (at, state)
        if (myco_set_has_in_sync(&at.shard->set, node, 0) ||
            myco_shard_has_target_node(at.shard, node))
            return true;
    return false;
}

static void retire_sequences(struct myco_state *state, const struct myco_member_record *member)
{
    if (member->max_sequence > state->retired_sequence_max)
        state->retired_sequence_max = member->max_sequence;
}

uint64_t myco__member_start_run(struct myco_state *state, const struct myco_member_record *previous)
{
    const uint64_t window = MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX;
    if (!myco_state_feature(state, MYCO_FEATURE_FORGET_MEMBERS)) return 0;
    retire_sequences(state, previous);
    /* A multiple of the window, so that a run with few commands needs no bitmap (member.c). */
    return state->retired_sequence_max ? (state->retired_sequence_max / window + 2) * window : 0;
}

void myco__member_forget(struct myco_state *state, struct myco_member_record *member)
{
    uint64_t id = member->id;
    if (!member->has_left) myco__member_mark_left(state, member);
    retire_sequences(state, member);
    myco_map_del(myco__records_for(state, member->generation), id);
    myco__member_clear(member);
    myco_free(member);
    if (state->events.on_member) state->events.on_member(id, state->events.data);
}

int myco__apply_forget(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    while (myco_read_left(&apply->in) && !apply->in.failed) {
        uint64_t id = myco_read_u64(&apply->in), generation = myco_read_u64(&apply->in);
        struct myco_member_record *member = myco_map_get(myco__records_for(state, generation), id);
        if (apply->in.failed || !member || member->generation != generation ||
            myco_state_has_shard_on(state, id))
            continue;
        myco__member_forget(state, member);
        apply->result->value++;
    }
    return 0;
}

void myco_state_prune_node_map(const struct myco_state *state, struct myco_map *map)
{
    MYCO_MAP_EACH_KEY (id, map)
        if (!myco_state_member(state, id)) myco_free(myco_map_del(map, id));
}

void myco__forgotten_members_save(const struct myco_state *state, struct myco_buf *out)
{
    myco_buf_u64(out, state->retired_sequence_max);
}

void myco__forgotten_members_load(struct myco_state *state, struct myco_reader *in)
{
    state->retired_sequence_max = myco_read_u64(in);
}
