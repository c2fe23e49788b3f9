/* The slots of a consumer group, and their indexes by state, due time and member. Because of these
 * indexes, no frequent operation has to visit all open messages. */
#include "base/mem.h"
#include "stream/consumer_group_internal.h"

static bool is_timed(const struct myco__slot_status *is)
{
    return is->state == MYCO__SLOT_GIVEN || is->state == MYCO__SLOT_WAITING ||
           (is->state == MYCO__SLOT_NEW && is->due_ms);
}

static bool is_retried(const struct myco__slot_status *is)
{
    return is->attempts + (is->state == MYCO__SLOT_GIVEN) > 1;
}

/* Returns the head of the list if the item was the only one in it, and otherwise NULL. */
static struct myco_list *leave_list(struct myco_list *item)
{
    struct myco_list *neighbor = item->next;
    myco_list_remove(item);
    return myco_list_empty(neighbor) ? neighbor : NULL;
}

static void start_timer(struct myco_group *group, struct myco__slot *slot)
{
    uint64_t key = slot->is.due_ms + 1;
    struct myco_list *due = myco_offsets_value(&group->timers, key);
    if (!due) {
        due = myco_alloc(sizeof *due);
        myco_list_init(due);
        myco_offsets_add(&group->timers, key, key, due);
    }
    myco_list_append(due, &slot->link);
    group->timed++;
}

static void stop_timer(struct myco_group *group, struct myco__slot *slot)
{
    struct myco_list *emptied = leave_list(&slot->link);
    group->timed--;
    if (!emptied) return;
    myco_offsets_remove(&group->timers, slot->is.due_ms + 1, slot->is.due_ms + 1);
    myco_free(emptied);
}

static void hold(struct myco_group *group, struct myco__slot *slot)
{
    struct myco__holder *holder = myco_map_get(&group->holders, slot->is.member);
    if (!holder) {
        holder = myco_alloc(sizeof *holder);
        myco_list_init(&holder->slots);
        myco_map_put(&group->holders, slot->is.member, holder);
    }
    myco_list_append(&holder->slots, &slot->peers);
    if (slot->is.suspect) holder->has_suspect = true;
}

static void release(struct myco_group *group, struct myco__slot *slot)
{
    if (leave_list(&slot->peers)) {
        myco_free(myco_map_del(&group->holders, slot->is.member));
    } else if (slot->is.suspect) {
        struct myco__holder *holder = myco_map_get(&group->holders, slot->is.member);
        holder->has_suspect = false;
    }
}

static void attach(struct myco_group *group, struct myco__slot *slot)
{
    group->counts[slot->is.state]++;
    group->retried += is_retried(&slot->is);
    if (is_timed(&slot->is)) start_timer(group, slot);
    if (slot->is.member) hold(group, slot);
    if (slot->is.state == MYCO__SLOT_READY) myco_list_append(&group->ready, &slot->link);
    if (slot->is.state == MYCO__SLOT_DEAD)
        myco_offsets_add(&group->dead, slot->offset, slot->offset, NULL);
}

static void detach(struct myco_group *group, struct myco__slot *slot)
{
    group->counts[slot->is.state]--;
    group->retried -= is_retried(&slot->is);
    if (is_timed(&slot->is)) stop_timer(group, slot);
    if (slot->is.member) release(group, slot);
    if (slot->is.state == MYCO__SLOT_READY) myco_list_remove(&slot->link);
    if (slot->is.state == MYCO__SLOT_DEAD)
        myco_offsets_remove(&group->dead, slot->offset, slot->offset);
}

struct myco__slot *myco__group_slot(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = myco_offsets_value(&group->slots, offset);
    if (slot) return slot;
    slot = myco_alloc(sizeof *slot);
    slot->offset = offset;
    myco_offsets_add(&group->slots, offset, offset, slot);
    attach(group, slot);
    return slot;
}

void myco__slot_set(
    struct myco_group *group, struct myco__slot *slot, struct myco__slot_status status)
{
    detach(group, slot);
    if (status.state != MYCO__SLOT_GIVEN) status.member = 0;
    slot->is = status;
    attach(group, slot);
}

void myco__slot_free(struct myco_group *group, struct myco__slot *slot)
{
    detach(group, slot);
    myco_offsets_remove(&group->slots, slot->offset, slot->offset);
    myco_free(slot->reason);
    myco_free(slot);
}

void myco__group_due(const struct myco_group *group, struct myco_offsets *found)
{
    MYCO_RUNS_EACH (timer, &group->timers, 1) {
        struct myco_list *due = timer.value;
        if (timer.first - 1 > group->now_ms) return;
        MYCO_LIST_EACH (item, due) {
            uint64_t offset = MYCO_CONTAINER(item, struct myco__slot, link)->offset;
            myco_offsets_add(found, offset, offset, NULL);
        }
    }
}

void myco__group_held_by(
    const struct myco_group *group, uint64_t member, struct myco_offsets *found)
{
    struct myco__holder *holder = myco_map_get(&group->holders, member);
    if (!holder) return;
    MYCO_LIST_EACH (item, &holder->slots) {
        uint64_t offset = MYCO_CONTAINER(item, struct myco__slot, peers)->offset;
        myco_offsets_add(found, offset, offset, NULL);
    }
}
