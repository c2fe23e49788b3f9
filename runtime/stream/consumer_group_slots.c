/* The slots of a consumer group (one per unfinished message), and their indexes by state, due time
 * and member. Because of these indexes, no frequent operation has to visit all slots. */
#include "base/mem.h"
#include "stream/consumer_group_internal.h"

static bool has_timer(const struct myco__slot_status *status)
{
    return status->state == MYCO__SLOT_IN_FLIGHT || status->state == MYCO__SLOT_WAITING ||
           (status->state == MYCO__SLOT_NEW && status->due_ms);
}

static bool is_redelivery(const struct myco__slot_status *status)
{
    return status->failure_count + (status->state == MYCO__SLOT_IN_FLIGHT) > 1;
}

static void add_to_member(struct myco_group *group, struct myco__slot *slot)
{
    struct myco__group_member *member_state = myco_map_get(&group->members, slot->status.member);
    if (!member_state) {
        member_state = myco_alloc(sizeof *member_state);
        myco_list_init(&member_state->in_flight_slots);
        myco_map_put(&group->members, slot->status.member, member_state);
    }
    myco_list_append(&member_state->in_flight_slots, &slot->member_link);
    if (slot->status.is_retried_alone) member_state->has_suspect_message = true;
}

static void remove_from_member(struct myco_group *group, struct myco__slot *slot)
{
    const struct myco_list *neighbour = slot->member_link.next;
    myco_list_remove(&slot->member_link);
    if (myco_list_empty(neighbour)) { /* It is the head, so the member has no other slot. */
        myco_free(myco_map_del(&group->members, slot->status.member));
    } else if (slot->status.is_retried_alone) {
        struct myco__group_member *state = myco_map_get(&group->members, slot->status.member);
        state->has_suspect_message = false;
    }
}

static void index_slot(struct myco_group *group, struct myco__slot *slot)
{
    group->state_counts[slot->status.state]++;
    group->retried_count += is_redelivery(&slot->status);
    if (has_timer(&slot->status)) myco_heap_put(&group->timers, &slot->timer, slot->status.due_ms);
    if (slot->status.member) add_to_member(group, slot);
    if (slot->status.state == MYCO__SLOT_READY) myco_list_append(&group->ready_slots, &slot->link);
    if (slot->status.state == MYCO__SLOT_DEAD)
        myco_offsets_add(&group->dead_letter_offsets, slot->offset, slot->offset, NULL);
}

static void unindex_slot(struct myco_group *group, struct myco__slot *slot)
{
    group->state_counts[slot->status.state]--;
    group->retried_count -= is_redelivery(&slot->status);
    myco_heap_remove(&group->timers, &slot->timer);
    if (slot->status.member) remove_from_member(group, slot);
    if (slot->status.state == MYCO__SLOT_READY) myco_list_remove(&slot->link);
    if (slot->status.state == MYCO__SLOT_DEAD)
        myco_offsets_remove(&group->dead_letter_offsets, slot->offset, slot->offset);
}

struct myco__slot *myco__group_get_slot(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = myco_offsets_value(&group->slots, offset);
    if (slot) return slot;
    slot = myco_alloc(sizeof *slot);
    slot->offset = offset;
    myco_offsets_add(&group->slots, offset, offset, slot);
    index_slot(group, slot);
    return slot;
}

void myco__slot_set_status(
    struct myco_group *group, struct myco__slot *slot, struct myco__slot_status status)
{
    unindex_slot(group, slot);
    if (status.state != MYCO__SLOT_IN_FLIGHT) status.member = 0;
    slot->status = status;
    index_slot(group, slot);
}

void myco__slot_mark_deleted(struct myco_group *group, struct myco__slot *slot)
{
    myco_offsets_remove(&group->slots, slot->offset, slot->offset);
    myco_offsets_add(&group->deleted_slots, slot->offset, slot->offset, slot);
    group->unknown_key_count += !slot->has_key;
    slot->is_deleted = true;
}

void myco__slot_free(struct myco_group *group, struct myco__slot *slot)
{
    unindex_slot(group, slot);
    myco_offsets_remove(
        slot->is_deleted ? &group->deleted_slots : &group->slots, slot->offset, slot->offset);
    group->unknown_key_count -= slot->is_deleted && !slot->has_key;
    myco_free(slot->failure_reason);
    myco_free(slot);
}

void myco__group_restart_admission(struct myco_group *group)
{
    MYCO_OFFSET_RUNS_EACH (run, &group->deleted_slots, 1) myco__slot_free(group, run.value);
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, 1) {
        struct myco__slot *slot = run.value;
        struct myco__slot_status status = slot->status;
        slot->has_key = false;
        slot->key_prev = slot->key_next = NULL;
        if (status.state == MYCO__SLOT_IN_FLIGHT || status.state == MYCO__SLOT_DEAD) continue;
        status.state = MYCO__SLOT_NEW;
        myco__slot_set_status(group, slot, status);
    }
    myco_map_free(&group->keys);
    group->cursor = group->floor + 1;
}

static void add_timer_offset(struct myco_heap_node *timer, void *found)
{
    uint64_t offset = MYCO_CONTAINER(timer, struct myco__slot, timer)->offset;
    myco_offsets_add(found, offset, offset, NULL);
}

void myco__group_find_due_offsets(const struct myco_group *group, struct myco_offsets *found)
{
    myco_heap_each(&group->timers, group->now_ms, add_timer_offset, found);
}

void myco__group_find_in_flight(
    const struct myco_group *group, uint64_t member, struct myco_offsets *found)
{
    struct myco__group_member *member_state = myco_map_get(&group->members, member);
    if (!member_state) return;
    MYCO_LIST_EACH (item, &member_state->in_flight_slots) {
        uint64_t offset = MYCO_CONTAINER(item, struct myco__slot, member_link)->offset;
        myco_offsets_add(found, offset, offset, NULL);
    }
}

uint32_t myco_group_oldest_failures(const struct myco_group *group, uint64_t *offset)
{
    struct myco_offset_run oldest = myco_offsets_find_run(&group->slots, 1);
    const struct myco__slot *slot = oldest.value;
    *offset = oldest.first;
    return slot ? slot->status.failure_count : 0;
}

/* Returns the highest offset delivered at least once, skipping queued but untried messages. */
static uint64_t highest_delivered(const struct myco_group *group)
{
    uint64_t max_offset = myco__group_last_acked_or_in_progress_offset(group);
    for (uint64_t offset; (offset = myco_offsets_previous(&group->slots, max_offset));
         max_offset = offset - 1) {
        const struct myco__slot *slot = myco_offsets_value(&group->slots, offset);
        if (slot->status.state != MYCO__SLOT_READY || slot->status.failure_count) break;
    }
    return max_offset;
}

/* Counts the messages whose retry delay has not ended yet. */
static uint32_t count_delayed_messages(const struct myco_group *group)
{
    struct myco_offsets due_offsets = {0};
    uint32_t delayed_count = group->timers.count - group->state_counts[MYCO__SLOT_IN_FLIGHT];
    myco__group_find_due_offsets(group, &due_offsets);
    MYCO_OFFSETS_EACH (offset, &due_offsets, 1, UINT64_MAX) {
        const struct myco__slot *slot = myco_offsets_value(&group->slots, offset);
        delayed_count -= slot && slot->status.state != MYCO__SLOT_IN_FLIGHT;
    }
    myco_offsets_free(&due_offsets);
    return delayed_count;
}

void myco_group_get_counts(const struct myco_group *group, struct myco_group_counts *counts)
{
    *counts = (struct myco_group_counts){.ack_floor = group->floor,
        .acked_above_floor_count = group->acked.count,
        .in_flight = group->state_counts[MYCO__SLOT_IN_FLIGHT],
        .waiting = group->state_counts[MYCO__SLOT_WAITING] + group->state_counts[MYCO__SLOT_READY],
        .held = group->state_counts[MYCO__SLOT_HELD],
        .dead = group->state_counts[MYCO__SLOT_DEAD],
        .delayed_count = count_delayed_messages(group),
        .retried_count = group->retried_count,
        .highest_delivered = highest_delivered(group),
        .failure_count = group->failures};
}

uint32_t myco_group_pending_count(const struct myco_group *group)
{
    return (uint32_t)(group->slots.count + group->deleted_slots.count) -
           group->state_counts[MYCO__SLOT_NEW];
}

uint32_t myco_group_ready_count(const struct myco_group *group)
{
    return group->state_counts[MYCO__SLOT_READY];
}

uint64_t myco_group_count_unread(const struct myco_group *group, uint64_t last)
{
    return last >= group->cursor ? last + 1 - group->cursor : 0;
}

static uint64_t count_common_offsets(
    const struct myco_offsets *a, const struct myco_offsets *b, uint64_t first, uint64_t last)
{
    const struct myco_offsets *smaller = a->run_count < b->run_count ? a : b;
    uint64_t common_count = 0;
    MYCO_OFFSET_RUNS_EACH (run, smaller, first) {
        if (run.first > last) break;
        common_count +=
            myco_offsets_count(smaller == a ? b : a, run.first, run.last < last ? run.last : last);
    }
    return common_count;
}

/* Messages beyond the cursor can be acked already, mainly after a load, and are not counted. */
uint64_t myco_group_count_unacked(
    const struct myco_group *group, const struct myco_offsets *live, uint64_t first, uint64_t last)
{
    const struct myco_offsets *acked = &group->acked;
    uint64_t open_count =
        myco_offsets_count(&group->slots, first, last < group->cursor ? last : group->cursor - 1);
    if (first < group->cursor) first = group->cursor;
    return open_count + myco_offsets_count(live, first, last) -
           count_common_offsets(acked, live, first, last < acked->last ? last : acked->last);
}
