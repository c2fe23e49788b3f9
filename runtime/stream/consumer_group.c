/* A consumer group: what each message of a partition is to it. */
#include "stream/consumer_group.h"

#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "stream/consumer_group_internal.h"

#define LOOKS_MAX 4096 /* messages that one take() looks at */
#define SKIPS_LOGGED                                                                               \
    1024 /* messages that the group does not want, between two states that say so */

#define ACK_MS         30000
#define BACKOFF_MS     1000
#define BACKOFF_MS_MAX 60000
#define PENDING_MAX    1024

static const char no_answer[] = "the message was not acknowledged in time";
static const char member_died[] = "the consumer disconnected";

/* ── slots ── */

struct myco__slot *myco__group_at(const struct myco_group *group, uint64_t offset)
{
    MYCO_ASSERT(offset > group->floor && offset < group->end);
    return &group->slots[offset & (group->size - 1)];
}

static bool grow(struct myco_group *group, uint64_t needed)
{
    uint64_t size = group->size ? group->size : 16;
    while (size < needed) size *= 2;
    struct myco__slot *slots = myco_try_alloc(size * sizeof *slots);
    if (!slots) return false;
    memset(slots, 0, size * sizeof *slots);
    for (uint64_t at = group->floor + 1; at < group->end; at++)
        slots[at & (size - 1)] = *myco__group_at(group, at);
    myco_free(group->slots);
    group->slots = slots;
    group->size = size;
    return true;
}

bool myco__group_reach(struct myco_group *group, uint64_t offset)
{
    uint64_t needed = offset - group->floor;
    if (needed > MYCO_GROUP_SPAN_MAX) return false;
    if (needed > group->size && !grow(group, needed)) return false;
    for (; group->end <= offset; group->end++)
        memset(&group->slots[group->end & (group->size - 1)], 0, sizeof *group->slots);
    return true;
}

struct myco_group *myco_group_new(uint64_t floor)
{
    struct myco_group *group = myco_alloc(sizeof *group);
    group->floor = floor;
    group->cursor = group->end = floor + 1;
    group->next_ms = UINT64_MAX;
    group->changes = 1; /* that there is one */
    myco_group_set(group, &(struct myco_group_options){0});
    return group;
}

void myco_group_free(struct myco_group *group)
{
    if (!group) return;
    for (uint64_t at = group->floor + 1; at < group->end; at++)
        myco_free(myco__group_at(group, at)->reason);
    myco_free(group->slots);
    myco_map_free(&group->keys);
    myco_map_free(&group->tried);
    myco_free(group);
}

/* ── options ── */

static uint32_t or_default(uint32_t value, uint32_t otherwise)
{
    return value ? value : otherwise;
}

void myco_group_set(struct myco_group *group, const struct myco_group_options *asked)
{
    struct myco_group_options options;
    memset(&options, 0, sizeof options);
    options.ack_ms = or_default(asked->ack_ms, ACK_MS);
    options.attempts_max = asked->attempts_max < UINT16_MAX ? asked->attempts_max : 0;
    options.backoff_ms = or_default(asked->backoff_ms, BACKOFF_MS);
    options.backoff_ms_max = or_default(asked->backoff_ms_max, BACKOFF_MS_MAX);
    options.pending_max = or_default(asked->pending_max, PENDING_MAX);
    if (options.pending_max > MYCO_GROUP_SPAN_MAX) options.pending_max = MYCO_GROUP_SPAN_MAX;
    options.idle_ms = asked->idle_ms;
    options.order = asked->order;
    memcpy(options.filter, asked->filter, strlen(asked->filter));
    memcpy(options.dead_letters, asked->dead_letters, strlen(asked->dead_letters));
    /* NOLINTNEXTLINE(bugprone-suspicious-memory-comparison): other padding costs a record more */
    if (memcmp(&options, &group->options, sizeof options) == 0) return;
    group->options = options;
    group->changes++;
}

const struct myco_group_options *myco_group_options(const struct myco_group *group)
{
    return &group->options;
}

/* ── the queue of what goes next ── */

static void queue_push(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = myco__group_at(group, offset);
    slot->state = MYCO__SLOT_READY;
    slot->member = slot->next = 0;
    if (group->last_ready)
        myco__group_at(group, group->last_ready)->next = offset;
    else
        group->first_ready = offset;
    group->last_ready = offset;
}

static void queue_remove(struct myco_group *group, uint64_t offset)
{
    uint64_t before = 0, at = group->first_ready;
    while (at && at != offset) before = at, at = myco__group_at(group, at)->next;
    if (!at) return;
    uint64_t next = myco__group_at(group, at)->next;
    if (before)
        myco__group_at(group, before)->next = next;
    else
        group->first_ready = next;
    if (group->last_ready == offset) group->last_ready = before;
}

/* ── order ── the first one of a key stands for it; the others are held behind it, in a line */

/* true: nobody is before it. */
static bool line_join(struct myco_group *group, uint64_t offset, uint64_t key)
{
    struct myco__slot *slot = myco__group_at(group, offset);
    uint64_t last = (uintptr_t)myco_map_put(&group->keys, key, (void *)(uintptr_t)offset);
    slot->keyed = true;
    slot->key = key;
    slot->behind = 0;
    if (last) myco__group_at(group, last)->behind = offset;
    return !last;
}

/* It is settled, and was the first: the next of its key that is not settled may go. */
static void line_leave(struct myco_group *group, struct myco__slot *slot)
{
    uint64_t next = slot->behind;
    while (next && myco__group_at(group, next)->state == MYCO__SLOT_SETTLED)
        next = myco__group_at(group, next)->behind;
    if (next)
        queue_push(group, next);
    else
        myco_map_del(&group->keys, slot->key);
}

/* Its member does not have it any more. */
static void untry(struct myco_group *group, const struct myco__slot *slot)
{
    if (slot->suspect && slot->state == MYCO__SLOT_GIVEN) myco_map_del(&group->tried, slot->member);
}

/* ── settling ── */

static void advance(struct myco_group *group)
{
    while (group->floor + 1 < group->end &&
           myco__group_at(group, group->floor + 1)->state == MYCO__SLOT_SETTLED) {
        group->floor++;
        group->settled--;
    }
    if (group->cursor <= group->floor) group->cursor = group->floor + 1;
}

static void settle(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = myco__group_at(group, offset);
    uint8_t was = slot->state;
    if (was == MYCO__SLOT_SETTLED) return;
    untry(group, slot);
    if (was == MYCO__SLOT_READY) queue_remove(group, offset);
    if (was != MYCO__SLOT_NEW) group->pending--;
    slot->state = MYCO__SLOT_SETTLED;
    group->settled++;
    myco_free(slot->reason);
    slot->reason = NULL;
    if (slot->keyed && was != MYCO__SLOT_HELD) line_leave(group, slot);
    advance(group);
}

void myco_group_settle(struct myco_group *group, uint64_t offset)
{
    if (offset <= group->floor || !myco__group_reach(group, offset)) return;
    if (myco__group_at(group, offset)->state == MYCO__SLOT_SETTLED) return;
    settle(group, offset);
    group->changes++;
}

uint64_t myco_group_trim(struct myco_group *group, uint64_t floor)
{
    uint64_t lost = 0;
    if (floor <= group->floor) return 0;
    for (uint64_t at = group->floor + 1; at < group->end && at <= floor; at++) {
        if (at <= group->floor) continue; /* it moved on meanwhile */
        lost += myco__group_at(group, at)->state != MYCO__SLOT_SETTLED;
        settle(group, at);
    }
    if (group->floor < floor) { /* the rest was never looked at */
        lost += floor - group->floor;
        group->floor = floor;
        if (group->end <= floor) group->end = floor + 1;
        if (group->cursor <= floor) group->cursor = floor + 1;
    }
    group->changes++;
    return lost;
}

/* ── giving ── */

static void due_at(struct myco_group *group, struct myco__slot *slot, uint64_t due_ms)
{
    slot->due_ms = due_ms;
    if (due_ms < group->next_ms) group->next_ms = due_ms;
}

static bool give(struct myco_group *group, const struct myco_group_world *world, uint64_t member,
    uint64_t offset, struct myco_group_given *given)
{
    struct myco__slot *slot = myco__group_at(group, offset);
    slot->state = MYCO__SLOT_GIVEN;
    slot->member = member;
    if (slot->suspect) myco_map_put(&group->tried, member, group);
    due_at(group, slot, world->now_ms + group->options.ack_ms);
    given->offset = offset;
    given->attempt = slot->attempts + 1u;
    return true;
}

static bool give_ready(struct myco_group *group, const struct myco_group_world *world,
    uint64_t member, struct myco_group_given *given)
{
    while (group->first_ready) {
        uint64_t offset = group->first_ready, key;
        enum myco_group_look what = world->look(offset, &key, world->data);
        if (what == MYCO_GROUP_LATER) return false;
        group->first_ready = myco__group_at(group, offset)->next;
        if (!group->first_ready) group->last_ready = 0;
        if (what == MYCO_GROUP_WANTS) return give(group, world, member, offset, given);
        myco__group_at(group, offset)->state = MYCO__SLOT_GIVEN; /* not in the queue any more */
        settle(group, offset);
    }
    return false;
}

static void skip(struct myco_group *group, uint64_t offset)
{
    settle(group, offset);
    if (offset % SKIPS_LOGGED == 0) group->changes++;
}

/* true: it may go now. What a former primary saw fail keeps its time. */
static bool line_up(struct myco_group *group, uint64_t offset, uint64_t key, uint64_t now_ms)
{
    struct myco__slot *slot = myco__group_at(group, offset);
    uint8_t order = group->options.order;
    if (order != MYCO_ORDER_NONE && !line_join(group, offset, order == MYCO_ORDER_ALL ? 0 : key)) {
        slot->state = MYCO__SLOT_HELD;
        return false;
    }
    if (slot->due_ms <= now_ms) return true;
    slot->state = MYCO__SLOT_WAITING;
    due_at(group, slot, slot->due_ms);
    return false;
}

bool myco_group_take(struct myco_group *group, const struct myco_group_world *world,
    uint64_t member, struct myco_group_given *given)
{
    given->more = false;
    group->now_ms = world->now_ms;
    if (myco_map_get(&group->tried, member)) return false;
    if (give_ready(group, world, member, given)) return true;
    for (unsigned looks = 0; group->cursor <= world->last; looks++) {
        uint64_t offset = group->cursor, key = 0;
        if (group->pending >= group->options.pending_max) return false;
        if (!myco__group_reach(group, offset)) return false;
        if (looks == LOOKS_MAX) return !(given->more = true);
        bool is_new = myco__group_at(group, offset)->state == MYCO__SLOT_NEW;
        enum myco_group_look what =
            is_new ? world->look(offset, &key, world->data) : MYCO_GROUP_SKIPS;
        if (what == MYCO_GROUP_LATER) return false;
        group->cursor++;
        if (!is_new) continue;
        if (what == MYCO_GROUP_SKIPS) {
            skip(group, offset);
            continue;
        }
        group->pending++;
        if (line_up(group, offset, key, world->now_ms))
            return give(group, world, member, offset, given);
    }
    return false;
}

/* ── failing ── */

static struct myco__slot *given_to(const struct myco_group *group, uint64_t member, uint64_t offset)
{
    if (offset <= group->floor || offset >= group->end) return NULL;
    struct myco__slot *slot = myco__group_at(group, offset);
    bool its = slot->state == MYCO__SLOT_GIVEN && (!member || slot->member == member);
    return its ? slot : NULL;
}

static uint64_t backoff(const struct myco_group *group, uint16_t attempts)
{
    uint64_t wait_ms = group->options.backoff_ms;
    for (; attempts > 1 && wait_ms < group->options.backoff_ms_max; attempts--) wait_ms *= 2;
    return wait_ms < group->options.backoff_ms_max ? wait_ms : group->options.backoff_ms_max;
}

void myco_group_fail(struct myco_group *group, uint64_t member, uint64_t offset, uint32_t after_ms,
    const char *reason, uint64_t now_ms)
{
    struct myco__slot *slot = given_to(group, member, offset);
    group->now_ms = now_ms;
    if (!slot) return;
    untry(group, slot);
    slot->suspect = reason == member_died;
    if (slot->attempts < UINT16_MAX) slot->attempts++;
    slot->member = 0;
    slot->change = ++group->changes;
    group->failures++;
    if (group->options.attempts_max && slot->attempts >= group->options.attempts_max) {
        slot->state = MYCO__SLOT_DEAD;
        slot->reason = myco_strdup(reason);
        if (strlen(reason) > MYCO_GROUP_REASON_MAX) slot->reason[MYCO_GROUP_REASON_MAX] = 0;
        return;
    }
    slot->state = MYCO__SLOT_WAITING;
    due_at(
        group, slot, now_ms + (after_ms == UINT32_MAX ? backoff(group, slot->attempts) : after_ms));
}

void myco_group_renew(struct myco_group *group, uint64_t member, uint64_t offset, uint64_t now_ms)
{
    struct myco__slot *slot = given_to(group, member, offset);
    if (slot) due_at(group, slot, now_ms + group->options.ack_ms);
}

void myco_group_return(struct myco_group *group, uint64_t member, uint64_t offset)
{
    struct myco__slot *slot = given_to(group, member, offset);
    if (!slot) return;
    untry(group, slot);
    queue_push(group, offset);
}

void myco_group_leave(struct myco_group *group, uint64_t member, bool died, uint64_t now_ms)
{
    for (uint64_t at = group->floor + 1; at < group->end; at++) {
        if (!given_to(group, member, at)) continue;
        if (died)
            myco_group_fail(group, member, at, 0, member_died, now_ms);
        else
            myco_group_return(group, member, at);
    }
}

uint64_t myco_group_tick(struct myco_group *group, uint64_t now_ms)
{
    group->now_ms = now_ms;
    if (now_ms < group->next_ms) return group->next_ms;
    group->next_ms = UINT64_MAX;
    for (uint64_t at = group->floor + 1; at < group->end; at++) {
        struct myco__slot *slot = myco__group_at(group, at);
        if (slot->state == MYCO__SLOT_GIVEN && slot->due_ms <= now_ms)
            myco_group_fail(group, 0, at, UINT32_MAX, no_answer, now_ms);
        bool waits = slot->state == MYCO__SLOT_WAITING;
        if (waits && slot->due_ms <= now_ms && slot->change <= group->kept)
            queue_push(group, at);
        else if (waits || slot->state == MYCO__SLOT_GIVEN)
            due_at(group, slot, slot->due_ms);
    }
    return group->next_ms;
}

bool myco_group_dead(const struct myco_group *group, uint64_t after, uint64_t *offset,
    uint32_t *attempts, const char **reason)
{
    for (uint64_t at = (after > group->floor ? after : group->floor) + 1; at < group->end; at++) {
        const struct myco__slot *slot = myco__group_at(group, at);
        if (slot->state != MYCO__SLOT_DEAD || slot->change > group->kept) continue;
        *offset = at;
        *attempts = slot->attempts;
        *reason = slot->reason;
        return true;
    }
    return false;
}

/* ── what is committed ── */

uint64_t myco_group_changes(const struct myco_group *group)
{
    return group->changes;
}

void myco_group_kept(struct myco_group *group, uint64_t changes)
{
    if (changes > group->kept) group->kept = changes;
}

uint64_t myco_group_kept_changes(const struct myco_group *group)
{
    return group->kept;
}

uint64_t myco_group_ahead(const struct myco_group *group, uint64_t last)
{
    return last >= group->cursor ? last + 1 - group->cursor : 0;
}

void myco_group_count(const struct myco_group *group, struct myco_group_counts *counts)
{
    *counts = (struct myco_group_counts){
        .floor = group->floor, .settled = group->settled, .failures = group->failures};
    for (uint64_t at = group->floor + 1; at < group->end; at++) {
        uint8_t state = myco__group_at(group, at)->state;
        counts->given += state == MYCO__SLOT_GIVEN;
        counts->waiting += state == MYCO__SLOT_WAITING || state == MYCO__SLOT_READY;
        counts->held += state == MYCO__SLOT_HELD;
        counts->dead += state == MYCO__SLOT_DEAD;
    }
}
