/* Members that an operator drains. The mark survives restarts of the member, and lasts until it is
 * undone. The council acts on it (council/members.c). */
#include "consensus/state/internal.h"

/* u64 id, u8 draining */
void myco_command_drain(struct myco_buf *out, uint64_t id, bool draining)
{
    myco_buf_u64(out, id);
    myco_buf_u8(out, draining);
}

int myco__apply_drain(struct myco__apply *apply)
{
    struct myco_state *state = apply->state;
    uint64_t id = myco_read_u64(&apply->in);
    bool draining = myco_read_u8(&apply->in);
    struct myco_member_record *member = myco_map_get(&state->members, id);
    if (apply->in.bad || !member || myco_state_removed(state, id))
        return myco__refuse(apply, MYCO_ENOTFOUND, "no such member");
    member->draining = draining;
    apply->result->value = id;
    if (state->events.on_member) state->events.on_member(id, state->events.data);
    return 0;
}

/* The snapshot section is the list of their ids. */
void myco__drain_save(const struct myco_state *state, struct myco_buf *out)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members)
        if (member->draining) myco_buf_u64(out, member->id);
}

void myco__drain_load(struct myco_state *state, struct myco_reader *in)
{
    while (myco_read_left(in) && !in->bad) {
        struct myco_member_record *member = myco_map_get(&state->members, myco_read_u64(in));
        if (member)
            member->draining = true;
        else
            in->bad = true;
    }
}
