/* A consumer group: what each message of a partition is to it. */
#include "stream/consumer_group.h"

#include <string.h>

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
static const char limit_lowered[] = "the limit of attempts was lowered";
static const char member_died[] = "the consumer disconnected";

/* ── slots ── */

static struct myco__slot *slot_at(const struct myco_group *group, uint64_t offset)
{
    return myco_offsets_value(&group->slots, offset);
}

struct myco__slot *myco__group_slot(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = slot_at(group, offset);
    if (slot) return slot;
    slot = myco_alloc(sizeof *slot);
    myco_offsets_add(&group->slots, offset, offset, slot);
    return slot;
}

void myco__group_free_slot(struct myco_group *group, uint64_t offset, struct myco__slot *slot)
{
    if (group->dead.count) myco_offsets_remove(&group->dead, offset, offset);
    myco_offsets_remove(&group->slots, offset, offset);
    myco_free(slot->reason);
    myco_free(slot);
}

/* Every change of what myco_group_write() stores about an offset must call this function. */
static void mark_dirty(struct myco_group *group, uint64_t first, uint64_t last)
{
    if (group->has_base) myco_offsets_add(&group->dirty, first, last, NULL);
}

uint64_t myco__group_top(const struct myco_group *group)
{
    uint64_t slot = myco_offsets_previous(&group->slots, UINT64_MAX);
    uint64_t settled =
        group->settled.count ? myco_offsets_previous(&group->settled, UINT64_MAX) : group->floor;
    return slot > settled ? slot : settled;
}

bool myco__group_is_settled(const struct myco_group *group, uint64_t offset)
{
    return offset <= group->floor || myco_offsets_has(&group->settled, offset);
}

static bool in_reach(const struct myco_group *group, uint64_t offset)
{
    return group->unbounded || offset <= group->floor + MYCO_GROUP_SPAN_MAX;
}

void myco_group_unbound(struct myco_group *group)
{
    group->unbounded = true;
}

struct myco_group *myco_group_new(uint64_t floor)
{
    struct myco_group *group = myco_alloc(sizeof *group);
    group->floor = floor;
    group->cursor = floor + 1;
    group->next_ms = UINT64_MAX;
    group->changes = 1; /* that there is one */
    myco_group_set(group, &(struct myco_group_options){0});
    return group;
}

static void forget_messages(struct myco_group *group)
{
    MYCO_RUNS_EACH (run, &group->slots, 1) myco__group_free_slot(group, run.first, run.value);
    myco_offsets_free(&group->slots);
    myco_offsets_free(&group->settled);
    myco_offsets_free(&group->abandoned);
    myco_offsets_free(&group->dead);
    myco_offsets_free(&group->dirty);
    group->has_base = false;
    myco_map_free(&group->keys);
    myco_map_free(&group->tried);
}

void myco_group_free(struct myco_group *group)
{
    if (group) forget_messages(group);
    myco_free(group);
}

void myco_group_seek(struct myco_group *group, uint64_t floor)
{
    forget_messages(group);
    group->floor = floor;
    group->cursor = floor + 1;
    group->first_ready = group->last_ready = group->pending = 0;
    group->changes++;
}

/* ── options ── */

static uint32_t or_default(uint32_t value, uint32_t otherwise)
{
    return value ? value : otherwise;
}

static void apply_options(struct myco_group *group, const struct myco_group_options *options);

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
    options.latest_at = asked->latest_at;
    options.start_ms = asked->start_ms;
    options.relayed = asked->relayed;
    options.owner = asked->owner ? asked->owner : group->options.owner;
    options.ack_step_count = asked->ack_step_count;
    memcpy(options.ack_steps_ms, asked->ack_steps_ms, sizeof options.ack_steps_ms);
    memcpy(options.filter, asked->filter, strlen(asked->filter));
    memcpy(options.dead_letters, asked->dead_letters, strlen(asked->dead_letters));
    /* NOLINTNEXTLINE(bugprone-suspicious-memory-comparison): other padding costs a record more */
    if (memcmp(&options, &group->options, sizeof options) == 0) return;
    if (options.relayed) apply_options(group, &options);
    group->options = options;
    group->has_base = false;
    group->changes++;
}

const struct myco_group_options *myco_group_options(const struct myco_group *group)
{
    return &group->options;
}

/* ── the queue of what goes next ── */

static void queue_push(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = slot_at(group, offset);
    slot->state = MYCO__SLOT_READY;
    slot->member = slot->next = 0;
    if (group->last_ready)
        slot_at(group, group->last_ready)->next = offset;
    else
        group->first_ready = offset;
    group->last_ready = offset;
}

/* Puts a message back where it was taken: at the front, or behind its queued predecessor. */
static void queue_restore(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = slot_at(group, offset);
    struct myco__slot *before = slot_at(group, myco_offsets_previous(&group->slots, offset - 1));
    uint64_t *link =
        before && before->state == MYCO__SLOT_READY ? &before->next : &group->first_ready;
    slot->state = MYCO__SLOT_READY;
    slot->member = 0;
    slot->next = *link;
    *link = offset;
}

static void queue_remove(struct myco_group *group, uint64_t offset)
{
    uint64_t before = 0, at = group->first_ready;
    while (at && at != offset) before = at, at = slot_at(group, at)->next;
    if (!at) return;
    uint64_t next = slot_at(group, at)->next;
    if (before)
        slot_at(group, before)->next = next;
    else
        group->first_ready = next;
    if (group->last_ready == offset) group->last_ready = before;
}

/* ── order ── the first one of a key stands for it; the others are held behind it, in a line */

/* true: nobody is before it. */
static bool line_join(struct myco_group *group, uint64_t offset, uint64_t key)
{
    struct myco__slot *slot = slot_at(group, offset);
    uint64_t last = (uintptr_t)myco_map_put(&group->keys, key, (void *)(uintptr_t)offset);
    slot->keyed = true;
    slot->key = key;
    slot->behind = 0;
    if (last) slot_at(group, last)->behind = offset;
    return !last;
}

/* It is settled, and was the first: the next of its key that is not settled may go. */
static void line_leave(struct myco_group *group, struct myco__slot *slot)
{
    uint64_t next = slot->behind;
    while (next && slot_at(group, next)->state == MYCO__SLOT_SETTLED) {
        struct myco__slot *held = slot_at(group, next);
        uint64_t behind = held->behind;
        myco__group_free_slot(group, next, held);
        next = behind;
    }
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

static void settle_slot(struct myco_group *group, uint64_t offset, struct myco__slot *slot)
{
    uint8_t was = slot->state;
    if (was == MYCO__SLOT_SETTLED) return;
    untry(group, slot);
    if (was == MYCO__SLOT_READY) queue_remove(group, offset);
    if (was != MYCO__SLOT_NEW) group->pending--;
    slot->state = MYCO__SLOT_SETTLED;
    if (was == MYCO__SLOT_HELD) return;
    if (slot->keyed) line_leave(group, slot);
    myco__group_free_slot(group, offset, slot);
}

/* The range must be above the floor. */
static void settle(struct myco_group *group, uint64_t first, uint64_t last)
{
    mark_dirty(group, first, last);
    MYCO_RUNS_EACH (run, &group->slots, first) {
        if (run.first > last) break;
        settle_slot(group, run.first, run.value);
    }
    if (first > group->floor + 1) {
        myco_offsets_add(&group->settled, first, last, NULL);
        return;
    }
    struct myco_run next = myco_offsets_run(&group->settled, last + 1);
    group->floor = next.first == last + 1 ? next.last : last;
    myco_offsets_remove(&group->settled, first, group->floor);
    if (group->cursor <= group->floor) group->cursor = group->floor + 1;
}

static void forget_abandoned(struct myco_group *group, uint64_t first, uint64_t last)
{
    uint64_t before = group->abandoned.count;
    myco_offsets_remove(&group->abandoned, first, last);
    if (group->abandoned.count == before) return;
    mark_dirty(group, first, last);
    group->changes++;
}

void myco_group_settle(struct myco_group *group, uint64_t offset)
{
    forget_abandoned(group, offset, offset);
    if (myco__group_is_settled(group, offset) || !in_reach(group, offset)) return;
    /* Acknowledgements of undelivered messages must not grow the state without bound. */
    if (offset >= group->cursor && group->settled.run_count > MYCO_GROUP_SPAN_MAX) return;
    settle(group, offset, offset);
    group->changes++;
}

bool myco_group_abandon(struct myco_group *group, uint64_t offset)
{
    if (group->abandoned.run_count >= MYCO_GROUP_SPAN_MAX) return false;
    myco_group_settle(group, offset);
    myco_offsets_add(&group->abandoned, offset, offset, NULL);
    mark_dirty(group, offset, offset);
    return true;
}

bool myco_group_needs(const struct myco_group *group, uint64_t offset)
{
    return !myco__group_is_settled(group, offset) || myco_offsets_has(&group->abandoned, offset);
}

bool myco_group_awaits_ack(const struct myco_group *group, uint64_t offset)
{
    const struct myco__slot *slot = slot_at(group, offset);
    if (!slot || slot->state == MYCO__SLOT_SETTLED)
        return myco_offsets_has(&group->abandoned, offset);
    return slot->state == MYCO__SLOT_GIVEN || slot->attempts;
}

void myco_group_settle_delivered(struct myco_group *group, uint64_t last)
{
    if (!myco__group_is_settled(group, last) && !myco_group_awaits_ack(group, last)) return;
    forget_abandoned(group, 1, last);
    MYCO_OFFSETS_EACH (at, &group->slots, 1, last)
        if (myco_group_awaits_ack(group, at)) myco_group_settle(group, at);
}

bool myco_group_has_failed(const struct myco_group *group, uint64_t offset)
{
    const struct myco__slot *slot = slot_at(group, offset);
    return slot && slot->attempts;
}

void myco_group_removed(struct myco_group *group, uint64_t first, uint64_t last)
{
    forget_abandoned(group, first, last);
    MYCO_OFFSETS_EACH (at, &group->slots, first, last) myco_group_settle(group, at);
}

uint64_t myco_group_unsettled(
    const struct myco_group *group, const struct myco_offsets *set, uint64_t first, uint64_t last)
{
    uint64_t count = 0;
    if (first <= group->floor) first = group->floor + 1;
    MYCO_RUNS_EACH (run, &group->settled, first) {
        if (run.first > last) break;
        count += myco_offsets_count(set, first, run.first - 1);
        first = run.last + 1;
    }
    return count + myco_offsets_count(set, first, last);
}

uint64_t myco_group_trim(struct myco_group *group, uint64_t floor)
{
    forget_abandoned(group, 1, floor);
    if (floor <= group->floor) return 0;
    uint64_t lost = floor - group->floor - myco_offsets_count(&group->settled, 1, floor);
    settle(group, group->floor + 1, floor);
    group->changes++;
    return lost;
}

/* ── giving ── */

static void due_at(struct myco_group *group, struct myco__slot *slot, uint64_t due_ms)
{
    slot->due_ms = due_ms;
    if (due_ms < group->next_ms) group->next_ms = due_ms;
}

static uint32_t ack_ms_of(const struct myco_group_options *options, const struct myco__slot *slot)
{
    unsigned steps = options->ack_step_count;
    if (!steps) return options->ack_ms;
    return options->ack_steps_ms[slot->attempts < steps ? slot->attempts : steps - 1];
}

/* The deliveries of a relayed group are part of its stored state. */
static void delivery_changed(struct myco_group *group, uint64_t offset)
{
    if (!group->options.relayed) return;
    mark_dirty(group, offset, offset);
    group->changes++;
}

static void await_ack(
    struct myco_group *group, uint64_t offset, struct myco__slot *slot, uint64_t now_ms)
{
    group->now_ms = now_ms;
    due_at(group, slot, now_ms + ack_ms_of(&group->options, slot));
    delivery_changed(group, offset);
}

static bool give(struct myco_group *group, const struct myco_group_world *world, uint64_t member,
    uint64_t offset, struct myco_group_given *given)
{
    struct myco__slot *slot = slot_at(group, offset);
    slot->state = MYCO__SLOT_GIVEN;
    slot->member = member;
    if (slot->suspect) myco_map_put(&group->tried, member, group);
    await_ack(group, offset, slot, world->now_ms);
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
        group->first_ready = slot_at(group, offset)->next;
        if (!group->first_ready) group->last_ready = 0;
        if (what == MYCO_GROUP_WANTS) return give(group, world, member, offset, given);
        slot_at(group, offset)->state = MYCO__SLOT_GIVEN; /* not in the queue any more */
        settle(group, offset, offset);
    }
    return false;
}

/* Settles the messages from the cursor to `last`. */
static void skip(struct myco_group *group, uint64_t last)
{
    uint64_t first = group->cursor;
    group->cursor = last + 1;
    settle(group, first, last);
    if ((first - 1) / SKIPS_LOGGED != last / SKIPS_LOGGED) group->changes++;
}

/* Moves the cursor past offsets that need no look. Returns false if the cursor's offset needs one. */
static bool pass_over(struct myco_group *group, const struct myco_group_world *world)
{
    uint64_t offset = group->cursor;
    uint64_t wanted = world->candidates ? myco_offsets_next(world->candidates, offset) : offset;
    struct myco_run settled = myco_offsets_run(&group->settled, offset);
    const struct myco__slot *slot = slot_at(group, offset);
    if (!wanted || wanted > world->last) wanted = world->last + 1;
    if (wanted > offset) { /* A message in flight may have matched an earlier filter. */
        uint64_t in_flight = myco_offsets_next(&group->slots, offset);
        if (group->options.relayed && in_flight && in_flight < wanted) wanted = in_flight;
    }
    if (settled.first == offset)
        group->cursor = settled.last + 1;
    else if (wanted > offset)
        skip(group, in_reach(group, wanted - 1) ? wanted - 1 : group->floor + MYCO_GROUP_SPAN_MAX);
    else if (slot && slot->state != MYCO__SLOT_NEW)
        group->cursor++;
    return group->cursor > offset;
}

/* true: it may go now. What a former primary saw fail keeps its time. */
static bool line_up(struct myco_group *group, uint64_t offset, uint64_t key, uint64_t now_ms)
{
    struct myco__slot *slot = myco__group_slot(group, offset);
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
        if (!in_reach(group, offset)) return false;
        if (looks == LOOKS_MAX) return !(given->more = true);
        if (pass_over(group, world)) continue;
        enum myco_group_look what = world->look(offset, &key, world->data);
        if (what == MYCO_GROUP_LATER) return false;
        if (what == MYCO_GROUP_SKIPS) {
            skip(group, offset);
            continue;
        }
        group->cursor++;
        group->pending++;
        if (line_up(group, offset, key, world->now_ms))
            return give(group, world, member, offset, given);
    }
    return false;
}

/* ── failing ── */

static struct myco__slot *given_to(const struct myco_group *group, uint64_t member, uint64_t offset)
{
    struct myco__slot *slot = slot_at(group, offset);
    if (!slot || slot->state != MYCO__SLOT_GIVEN) return NULL;
    /* A delivery of a former primary has no member. */
    bool its = !member || !slot->member || slot->member == member;
    return its ? slot : NULL;
}

static uint64_t backoff(const struct myco_group *group, uint16_t attempts)
{
    uint64_t wait_ms = group->options.backoff_ms;
    for (; attempts > 1 && wait_ms < group->options.backoff_ms_max; attempts--) wait_ms *= 2;
    return wait_ms < group->options.backoff_ms_max ? wait_ms : group->options.backoff_ms_max;
}

static void mark_dead(
    struct myco_group *group, uint64_t offset, struct myco__slot *slot, const char *reason)
{
    slot->state = MYCO__SLOT_DEAD;
    slot->reason = myco_strdup(reason);
    if (strlen(reason) > MYCO_GROUP_REASON_MAX) slot->reason[MYCO_GROUP_REASON_MAX] = 0;
    myco_offsets_add(&group->dead, offset, offset, NULL);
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
    mark_dirty(group, offset, offset);
    if (group->options.attempts_max && slot->attempts >= group->options.attempts_max) {
        mark_dead(group, offset, slot, reason);
        return;
    }
    slot->state = MYCO__SLOT_WAITING;
    due_at(
        group, slot, now_ms + (after_ms == UINT32_MAX ? backoff(group, slot->attempts) : after_ms));
}

/* Applies the options that are about to replace the group's to the messages in flight. */
static void apply_options(struct myco_group *group, const struct myco_group_options *options)
{
    MYCO_RUNS_EACH (run, &group->slots, 1) {
        struct myco__slot *slot = run.value;
        uint8_t state = slot->state;
        bool awaits_retry =
            state == MYCO__SLOT_NEW || state == MYCO__SLOT_READY || state == MYCO__SLOT_WAITING;
        if (state == MYCO__SLOT_GIVEN) {
            uint64_t extended_ms = slot->due_ms + ack_ms_of(options, slot);
            uint32_t old_ms = ack_ms_of(&group->options, slot);
            due_at(group, slot, extended_ms > old_ms ? extended_ms - old_ms : 0);
        } else if (awaits_retry && options->attempts_max &&
                   slot->attempts >= options->attempts_max) {
            if (state == MYCO__SLOT_READY) queue_remove(group, run.first);
            group->pending += state == MYCO__SLOT_NEW;
            mark_dead(group, run.first, slot, limit_lowered);
            slot->change = ++group->changes;
        }
    }
}

void myco_group_renew(struct myco_group *group, uint64_t member, uint64_t offset, uint64_t now_ms)
{
    struct myco__slot *slot = given_to(group, member, offset);
    if (slot) await_ack(group, offset, slot, now_ms);
}

void myco_group_return(struct myco_group *group, uint64_t member, uint64_t offset)
{
    struct myco__slot *slot = given_to(group, member, offset);
    if (!slot) return;
    untry(group, slot);
    if (offset < group->last_ready)
        queue_restore(group, offset);
    else
        queue_push(group, offset);
    delivery_changed(group, offset);
}

void myco_group_leave(struct myco_group *group, uint64_t member, bool died, uint64_t now_ms)
{
    if (group->options.relayed) return;
    MYCO_OFFSETS_EACH (at, &group->slots, 1, UINT64_MAX) {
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
    MYCO_RUNS_EACH (run, &group->slots, 1) {
        struct myco__slot *slot = run.value;
        uint64_t at = run.first;
        if (slot->state == MYCO__SLOT_GIVEN && slot->due_ms <= now_ms)
            myco_group_fail(
                group, 0, at, group->options.relayed ? 0 : UINT32_MAX, no_answer, now_ms);
        bool waits = slot->state == MYCO__SLOT_WAITING;
        /* A relayed group does not wait for the commit, so that no new message overtakes a retry. */
        if (waits && slot->due_ms <= now_ms &&
            (group->options.relayed || slot->change <= group->kept))
            queue_push(group, at);
        else if (waits || slot->state == MYCO__SLOT_GIVEN)
            due_at(group, slot, slot->due_ms);
    }
    return group->next_ms;
}

bool myco_group_dead(const struct myco_group *group, uint64_t after, uint64_t *offset,
    uint32_t *attempts, const char **reason)
{
    MYCO_OFFSETS_EACH (at, &group->dead, after + 1, UINT64_MAX) {
        const struct myco__slot *slot = slot_at(group, at);
        if (slot->change > group->kept) continue;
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

uint64_t myco_group_floor(const struct myco_group *group)
{
    return group->floor;
}

uint32_t myco_group_pending(const struct myco_group *group)
{
    return group->pending;
}

uint64_t myco_group_ahead(const struct myco_group *group, uint64_t last)
{
    return last >= group->cursor ? last + 1 - group->cursor : 0;
}

/* The newest messages do not count as delivered if they were put back before their first attempt. */
static uint64_t reached(const struct myco_group *group)
{
    uint64_t top = myco__group_top(group);
    for (uint64_t at; (at = myco_offsets_previous(&group->slots, top)); top = at - 1) {
        const struct myco__slot *slot = slot_at(group, at);
        if (slot->state != MYCO__SLOT_READY || slot->attempts) break;
    }
    return top;
}

void myco_group_count(const struct myco_group *group, struct myco_group_counts *counts)
{
    *counts = (struct myco_group_counts){.floor = group->floor,
        .settled = group->settled.count,
        .reached = reached(group),
        .failures = group->failures};
    MYCO_RUNS_EACH (run, &group->slots, 1) {
        const struct myco__slot *slot = run.value;
        uint8_t state = slot->state;
        counts->retried +=
            slot->attempts + (state == MYCO__SLOT_GIVEN) > 1 && state != MYCO__SLOT_SETTLED;
        counts->given += state == MYCO__SLOT_GIVEN;
        counts->waiting += state == MYCO__SLOT_WAITING || state == MYCO__SLOT_READY;
        counts->delayed += (state == MYCO__SLOT_WAITING || state == MYCO__SLOT_NEW) &&
                           slot->due_ms > group->now_ms;
        counts->held += state == MYCO__SLOT_HELD;
        counts->dead += state == MYCO__SLOT_DEAD;
    }
}
