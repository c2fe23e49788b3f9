/* The invariants of a consumer group: its offsets, its messages in progress, and their indexes. */
#include "stream/consumer_group_internal.h"
#include "stream/invariants.h"

/* The messages of a key are delivered one at a time, in their order. */
static void check_key_queue(const struct myco_group *group, const struct myco__slot *slot)
{
    MYCO_ASSERT_IF(slot->status.state == MYCO__SLOT_HELD, slot->has_key && slot->key_prev);
    if (!slot->has_key) return;
    MYCO_ASSERT(slot->status.state != MYCO__SLOT_NEW);
    MYCO_ASSERT_IF(slot->key_prev, slot->key_prev->key_next == slot);
    MYCO_ASSERT_IF(slot->key_prev, slot->key_prev->key == slot->key);
    MYCO_ASSERT_IF(slot->key_prev, slot->key_prev->offset < slot->offset);
    MYCO_ASSERT_IF(!slot->key_next, myco_map_get(&group->keys, slot->key) == slot);
}

static void check_slot(const struct myco_group *group, const struct myco__slot *slot)
{
    bool is_dead = slot->status.state == MYCO__SLOT_DEAD;
    MYCO_ASSERT(!myco__group_is_acked(group, slot->offset));
    MYCO_ASSERT(slot->last_failure_change_number <= group->changes);
    MYCO_ASSERT_IF(slot->status.member, slot->status.state == MYCO__SLOT_IN_FLIGHT);
    MYCO_ASSERT_IF(slot->status.member, myco_map_get(&group->members, slot->status.member));
    MYCO_ASSERT(is_dead == myco_offsets_has(&group->dead_letter_offsets, slot->offset));
    MYCO_ASSERT_IF(is_dead, slot->failure_reason);
    check_key_queue(group, slot);
}

static void check_slots(const struct myco_group *group)
{
    uint32_t state_counts[MYCO__SLOT_STATES] = {0}, ready = 0;
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, 1) {
        const struct myco__slot *slot = run.value;
        MYCO_ASSERT(run.first == slot->offset && run.last == slot->offset);
        check_slot(group, slot);
        state_counts[slot->status.state]++;
    }
    uint32_t unknown_key_count = 0;
    MYCO_OFFSET_RUNS_EACH (run, &group->deleted_slots, 1) {
        const struct myco__slot *slot = run.value;
        MYCO_ASSERT(slot->is_deleted && !myco_offsets_has(&group->slots, slot->offset));
        check_key_queue(group, slot);
        unknown_key_count += !slot->has_key;
        state_counts[MYCO__SLOT_IN_FLIGHT]++;
    }
    MYCO_ASSERT(unknown_key_count == group->unknown_key_count);
    for (unsigned state = 0; state < MYCO__SLOT_STATES; state++)
        MYCO_ASSERT(state_counts[state] == group->state_counts[state]);
    MYCO_LIST_EACH (item, &group->ready_slots) ready++;
    MYCO_ASSERT(ready == state_counts[MYCO__SLOT_READY]);
    myco_heap_check_invariants(&group->timers);
    /* Every examined message is either acknowledged or in progress. */
    MYCO_ASSERT(myco_offsets_count(&group->slots, 1, group->cursor - 1) +
                    myco_offsets_count(&group->acked, 1, group->cursor - 1) ==
                group->cursor - 1 - group->floor);
}

void myco_group_check_invariants(const struct myco_group *group)
{
    const uint32_t *state_counts = group->state_counts;
    MYCO_ASSERT(group->cursor > group->floor);
    MYCO_ASSERT(group->committed_changes <= group->changes);
    /* `floor`, the end of the acknowledged prefix, is always as high as possible. */
    MYCO_ASSERT(myco_offsets_count(&group->acked, 1, group->floor + 1) == 0);
    MYCO_ASSERT(group->dead_letter_offsets.count == state_counts[MYCO__SLOT_DEAD]);
    MYCO_ASSERT(group->timers.count >=
                state_counts[MYCO__SLOT_IN_FLIGHT] + state_counts[MYCO__SLOT_WAITING]);
    MYCO_ASSERT(group->retried_count <= group->slots.count + group->deleted_slots.count);
    MYCO_ASSERT(group->members.count <= state_counts[MYCO__SLOT_IN_FLIGHT]);
    if (myco_invariants_sample(group->slots.count)) check_slots(group);
}
