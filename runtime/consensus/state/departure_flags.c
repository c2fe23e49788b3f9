/* Two flags for departing members, used by leader/dead_member_replacement.c. An operator sets
 * `is_draining`, which survives restarts and lasts until it is undone. The leader sets
 * `is_replaced` on a dead member once a new node has taken its place. If that member joins again,
 * the flag is cleared. */
#include "consensus/state/internal.h"

void myco_command_drain(struct myco_buf *out, uint64_t id, bool draining)
{
    myco_buf_u64(out, id);
    myco_buf_u8(out, draining);
}

int myco__apply_drain(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    uint64_t id = myco_read_u64(&apply->in);
    bool is_draining = myco_read_u8(&apply->in);
    struct myco_member_record *member = myco_map_get(&state->members, id);
    if (apply->in.failed || !member || myco_state_is_removed(state, id))
        return myco__reject(apply, MYCO_ENOTFOUND, "no such member");
    member->is_draining = is_draining;
    apply->result->value = id;
    if (state->events.on_member) state->events.on_member(id, state->events.data);
    return 0;
}

void myco_command_replaced(struct myco_buf *out, uint64_t id, uint64_t generation, bool replaced)
{
    myco_buf_u64(out, id);
    myco_buf_u64(out, generation);
    myco_buf_u8(out, replaced);
}

int myco__apply_member_replaced(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    uint64_t id = myco_read_u64(&apply->in), generation = myco_read_u64(&apply->in);
    bool is_replaced = myco_read_u8(&apply->in);
    struct myco_member_record *member = myco_map_get(&state->members, id);
    if (apply->in.failed || !member || member->generation != generation)
        return myco__reject(apply, MYCO_ENOTFOUND, "no such member");
    member->is_replaced = is_replaced;
    if (is_replaced) myco__hold_on_departure(state, member);
    if (state->events.on_member) state->events.on_member(id, state->events.data);
    return 0;
}

/* Saves each draining or replaced member to a Raft snapshot: u64 ID, u8 draining, u8 replaced. */
void myco__drain_save(const struct myco_state *state, struct myco_buf *out)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members) {
        if (!member->is_draining && !member->is_replaced) continue;
        myco_buf_u64(out, member->id);
        myco_buf_u8(out, member->is_draining);
        myco_buf_u8(out, member->is_replaced);
    }
}

void myco__drain_load(struct myco_state *state, struct myco_reader *in)
{
    while (myco_read_left(in) && !in->failed) {
        struct myco_member_record *member = myco_map_get(&state->members, myco_read_u64(in));
        if (!member) {
            in->failed = true;
            return;
        }
        member->is_draining = myco_read_u8(in);
        member->is_replaced = myco_read_u8(in);
    }
}
