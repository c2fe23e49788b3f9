/* Tracks the delivery and acknowledgement of a consumer group's messages. See consumer_group.h. */
#include "stream/consumer_group.h"

#include <string.h>

#include "base/backoff.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "stream/consumer_group_internal.h"
#include "stream/invariants.h"

#define MESSAGES_SCANNED_PER_TAKE_MAX 4096 /* Messages examined per myco_group_take_message(). */
#define SKIPS_PER_PROGRESS_WRITE      1024 /* Progress is stored after this many skipped messages. */

#define DEFAULT_ACK_TIMEOUT_MS 30000
#define DEFAULT_BACKOFF_MS     1000
#define BACKOFF_MS_MAX         60000
#define DEFAULT_PENDING_MAX    1024

static const char reason_timeout[] = "the message was not acknowledged in time";
static const char reason_limit_lowered[] = "the limit of attempts was lowered";
static const char reason_disconnected[] = "the consumer disconnected";

static struct myco__slot *slot_at(const struct myco_group *group, uint64_t offset)
{
    return myco_offsets_value(&group->slots, offset);
}

static struct myco__slot *any_slot_at(const struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = slot_at(group, offset);
    return slot ? slot : myco_offsets_value(&group->deleted_slots, offset);
}

static void set_slot_state(
    struct myco_group *group, struct myco__slot *slot, uint8_t state, uint64_t due_ms)
{
    struct myco__slot_status status = slot->status;
    status.state = state;
    status.due_ms = due_ms;
    myco__slot_set_status(group, slot, status);
}

/* Marks offsets for the next incremental save. Call it whenever their stored state would change. */
static void mark_dirty(struct myco_group *group, uint64_t first, uint64_t last)
{
    if (group->can_save_as_delta) myco_offsets_add(&group->unsaved_offsets, first, last, NULL);
}

uint64_t myco__group_last_acked_or_in_progress_offset(const struct myco_group *group)
{
    uint64_t last_acked = group->acked.count ? group->acked.last : group->floor;
    return group->slots.last > last_acked ? group->slots.last : last_acked;
}

bool myco__group_is_acked(const struct myco_group *group, uint64_t offset)
{
    return offset <= group->floor || myco_offsets_has(&group->acked, offset);
}

static bool is_in_span_limit(const struct myco_group *group, uint64_t offset)
{
    return group->ignores_span_limit || offset <= group->floor + MYCO_GROUP_SPAN_MAX;
}

void myco_group_lift_span_limit(struct myco_group *group)
{
    group->ignores_span_limit = true;
}

struct myco_group *myco_group_new(uint64_t floor)
{
    struct myco_group *group = myco_alloc(sizeof *group);
    group->floor = floor;
    group->cursor = floor + 1;
    myco_list_init(&group->ready_slots);
    group->changes = 1; /* The group's creation must be stored. */
    myco_group_set_options(group, &(struct myco_group_options){0});
    return group;
}

static void clear_messages(struct myco_group *group)
{
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, 1) myco__slot_free(group, run.value);
    MYCO_OFFSET_RUNS_EACH (run, &group->deleted_slots, 1) myco__slot_free(group, run.value);
    myco_offsets_free(&group->acked);
    myco_offsets_free(&group->abandoned);
    myco_offsets_free(&group->unsaved_offsets);
    group->can_save_as_delta = false;
    myco_map_free(&group->keys);
    myco_map_free(&group->members);
    myco_heap_free(&group->timers);
}

void myco_group_free(struct myco_group *group)
{
    if (group) clear_messages(group);
    myco_free(group);
}

void myco_group_seek(struct myco_group *group, uint64_t floor)
{
    clear_messages(group);
    group->options.start_ms = 0; /* The new position replaces the start time. */
    group->floor = floor;
    group->cursor = floor + 1;
    group->changes++;
}

/* ── Options ── */

static void apply_options(struct myco_group *group, const struct myco_group_options *options);

void myco_group_set_options(struct myco_group *group, const struct myco_group_options *requested)
{
    struct myco_group_options options;
    memset(&options, 0, sizeof options);
    options.ack_timeout_ms = or_default_u32(requested->ack_timeout_ms, DEFAULT_ACK_TIMEOUT_MS);
    options.attempts_max = requested->attempts_max < UINT16_MAX ? requested->attempts_max : 0;
    options.backoff_ms = or_default_u32(requested->backoff_ms, DEFAULT_BACKOFF_MS);
    options.backoff_ms_max = or_default_u32(requested->backoff_ms_max, BACKOFF_MS_MAX);
    options.pending_max = or_default_u32(requested->pending_max, DEFAULT_PENDING_MAX);
    if (options.pending_max > MYCO_GROUP_SPAN_MAX) options.pending_max = MYCO_GROUP_SPAN_MAX;
    options.idle_ms = requested->idle_ms;
    options.order_mode = requested->order_mode;
    options.latest_at = requested->latest_at;
    options.start_ms = requested->start_ms;
    options.joined_ms = group->options.joined_ms; /* It is not worth a write of its own. */
    options.is_relayed = requested->is_relayed;
    options.owner = requested->owner ? requested->owner : group->options.owner;
    options.ack_timeout_step_count = requested->ack_timeout_step_count;
    memcpy(options.ack_steps_ms, requested->ack_steps_ms, sizeof options.ack_steps_ms);
    memcpy(options.filter, requested->filter, strlen(requested->filter));
    memcpy(options.dead_letter_stream, requested->dead_letter_stream,
        strlen(requested->dead_letter_stream));
    /* NOLINTNEXTLINE(bugprone-suspicious-memory-comparison): other padding costs a record more */
    if (memcmp(&options, &group->options, sizeof options) == 0) return;
    options.joined_ms = requested->joined_ms;
    if (options.order_mode != group->options.order_mode) myco__group_restart_admission(group);
    if (options.is_relayed) apply_options(group, &options);
    group->options = options;
    group->can_save_as_delta = false;
    group->changes++;
}

const struct myco_group_options *myco_group_options(const struct myco_group *group)
{
    return &group->options;
}

/* ── The ready queue ── */

static struct myco__slot *slot_of_link(struct myco_list *link)
{
    return MYCO_CONTAINER(link, struct myco__slot, link);
}

static void ready_queue_push(struct myco_group *group, struct myco__slot *slot)
{
    slot->ready_change_number = group->changes + 1; /* An ack in progress is not counted yet. */
    set_slot_state(group, slot, MYCO__SLOT_READY, 0);
}

/* Puts a message back in the ready queue: at the end if it is the newest, else after the previous
 * message if that one is queued, else at the front. */
static void restore_to_ready_queue(struct myco_group *group, struct myco__slot *slot)
{
    bool is_newest = myco_list_empty(&group->ready_slots) ||
                     slot_of_link(group->ready_slots.prev)->offset < slot->offset;
    ready_queue_push(group, slot);
    if (is_newest) return;
    struct myco__slot *before =
        slot_at(group, myco_offsets_previous(&group->slots, slot->offset - 1));
    bool follows_ready_slot = before && before->status.state == MYCO__SLOT_READY;
    myco_list_remove(&slot->link);
    myco_list_append(follows_ready_slot ? before->link.next : group->ready_slots.next, &slot->link);
}

/* ── Ordering ── Only the first message of a key is delivered. The others queue behind it. */

/* Queues a message behind the others with its key. Returns true if it is the first one there. */
static bool key_queue_append(struct myco_group *group, struct myco__slot *slot, uint64_t key)
{
    slot->has_key = true;
    slot->key = key;
    slot->key_prev = myco_map_put(&group->keys, key, slot);
    if (slot->key_prev) slot->key_prev->key_next = slot;
    return !slot->key_prev;
}

static void key_queue_remove(struct myco_group *group, const struct myco__slot *slot)
{
    if (slot->key_prev) slot->key_prev->key_next = slot->key_next;
    if (slot->key_next) {
        slot->key_next->key_prev = slot->key_prev;
        uint8_t next_state = slot->key_next->status.state; /* It may predate the group's order. */
        if (!slot->key_prev && (next_state == MYCO__SLOT_HELD || next_state == MYCO__SLOT_READY))
            ready_queue_push(group, slot->key_next);
    } else if (slot->key_prev) {
        myco_map_put(&group->keys, slot->key, slot->key_prev);
    } else {
        myco_map_del(&group->keys, slot->key);
    }
}

/* Call it before deleted messages are acknowledged, because their handlers may still be running. */
static void hold_keys_of_deleted(struct myco_group *group, uint64_t first, uint64_t last)
{
    if (group->options.order_mode == MYCO_ORDER_NONE) return;
    MYCO_OFFSETS_EACH (offset, &group->slots, first, last)
        if (slot_at(group, offset)->status.state == MYCO__SLOT_IN_FLIGHT)
            myco__slot_mark_deleted(group, slot_at(group, offset));
}

/* Ends the attempt at a deleted message, whatever its outcome. Returns false for other messages. */
static bool release_key_of_deleted(struct myco_group *group, uint64_t offset)
{
    struct myco__slot *slot = myco_offsets_value(&group->deleted_slots, offset);
    if (!slot) return false;
    if (slot->has_key) key_queue_remove(group, slot);
    myco__slot_free(group, slot);
    group->changes++; /* The key's next message may wait for the commit of this change. */
    return true;
}

/* ── Acknowledging ── */

/* Acknowledges a range, which must lie above the fully acknowledged prefix (`floor`). */
static void ack_range(struct myco_group *group, uint64_t first, uint64_t last)
{
    mark_dirty(group, first, last);
    for (uint64_t offset = first; offset <= last;) {
        struct myco__slot *slot = myco_offsets_find_run(&group->slots, offset).value;
        if (!slot || slot->offset > last) break;
        offset = slot->offset + 1;
        if (slot->has_key) key_queue_remove(group, slot);
        myco__slot_free(group, slot);
    }
    if (first > group->floor + 1) {
        myco_offsets_add(&group->acked, first, last, NULL);
        return;
    }
    struct myco_offset_run next = myco_offsets_find_run(&group->acked, last + 1);
    group->floor = next.first == last + 1 ? next.last : last;
    myco_offsets_remove(&group->acked, first, group->floor);
    if (group->cursor <= group->floor) group->cursor = group->floor + 1;
}

static void remove_abandoned(struct myco_group *group, uint64_t first, uint64_t last)
{
    uint64_t count_before = group->abandoned.count;
    myco_offsets_remove(&group->abandoned, first, last);
    if (group->abandoned.count == count_before) return;
    mark_dirty(group, first, last);
    group->changes++;
}

static void ack_offset(struct myco_group *group, uint64_t offset)
{
    remove_abandoned(group, offset, offset);
    if (myco__group_is_acked(group, offset) || !is_in_span_limit(group, offset)) return;
    /* Ignore an undelivered message's ack once many ranges are stored, to bound memory. */
    if (offset >= group->cursor && group->acked.run_count > MYCO_GROUP_SPAN_MAX) return;
    ack_range(group, offset, offset);
    group->changes++;
}

void myco_group_ack(struct myco_group *group, uint64_t offset)
{
    (void)release_key_of_deleted(group, offset); /* Most messages are not deleted. */
    ack_offset(group, offset);
}

bool myco_group_abandon(struct myco_group *group, uint64_t offset)
{
    if (group->abandoned.run_count >= MYCO_GROUP_SPAN_MAX) return false;
    myco_group_ack(group, offset);
    myco_offsets_add(&group->abandoned, offset, offset, NULL);
    mark_dirty(group, offset, offset);
    return true;
}

bool myco_group_needs_message(const struct myco_group *group, uint64_t offset)
{
    return !myco__group_is_acked(group, offset) || myco_offsets_has(&group->abandoned, offset);
}

bool myco_group_awaits_ack(const struct myco_group *group, uint64_t offset)
{
    const struct myco__slot *slot = any_slot_at(group, offset);
    if (!slot) return myco_offsets_has(&group->abandoned, offset);
    return slot->status.state == MYCO__SLOT_IN_FLIGHT || slot->status.failure_count;
}

void myco_group_ack_delivered_up_to(struct myco_group *group, uint64_t last)
{
    if (!myco__group_is_acked(group, last) && !myco_group_awaits_ack(group, last)) return;
    remove_abandoned(group, 1, last);
    MYCO_OFFSETS_EACH (offset, &group->slots, 1, last)
        if (myco_group_awaits_ack(group, offset)) myco_group_ack(group, offset);
    MYCO_OFFSETS_EACH (offset, &group->deleted_slots, 1, last) myco_group_ack(group, offset);
}

bool myco_group_message_has_failed(const struct myco_group *group, uint64_t offset)
{
    const struct myco__slot *slot = slot_at(group, offset);
    return slot && slot->status.failure_count;
}

void myco_group_on_removed(struct myco_group *group, uint64_t first, uint64_t last)
{
    remove_abandoned(group, first, last);
    MYCO_OFFSETS_EACH (offset, &group->slots, first, last) {
        hold_keys_of_deleted(group, offset, offset);
        ack_offset(group, offset);
    }
}

void myco_group_reconcile(struct myco_group *group, const struct myco_offsets *live, uint64_t last)
{
    MYCO_OFFSETS_EACH (offset, &group->slots, 1, last)
        if (!myco_offsets_has(live, offset)) myco_group_ack(group, offset);
}

uint64_t myco_group_on_messages_trimmed(struct myco_group *group, uint64_t floor)
{
    hold_keys_of_deleted(group, 1, floor);
    remove_abandoned(group, 1, floor);
    if (floor <= group->floor) return 0;
    uint64_t lost_count = floor - group->floor - myco_offsets_count(&group->acked, 1, floor);
    ack_range(group, group->floor + 1, floor);
    group->changes++;
    return lost_count;
}

void myco_group_ack_up_to(struct myco_group *group, uint64_t last)
{
    myco_group_on_messages_trimmed(group, last);
    MYCO_OFFSETS_EACH (offset, &group->deleted_slots, 1, last) myco_group_ack(group, offset);
}

/* ── Delivering ── */

static uint32_t ack_timeout_ms(
    const struct myco_group_options *options, const struct myco__slot *slot)
{
    unsigned step_count = options->ack_timeout_step_count;
    if (!step_count) return options->ack_timeout_ms;
    return options
        ->ack_steps_ms[slot->status.failure_count < step_count ? slot->status.failure_count
                                                               : step_count - 1];
}

/* Marks a delivery for saving, if this group persists its in-flight messages (`is_relayed`). */
static void mark_delivery_dirty(struct myco_group *group, uint64_t offset)
{
    if (!group->options.is_relayed) return;
    mark_dirty(group, offset, offset);
    group->changes++;
}

static void await_ack(
    struct myco_group *group, struct myco__slot *slot, uint64_t member, uint64_t now_ms)
{
    struct myco__slot_status status = slot->status;
    status.state = MYCO__SLOT_IN_FLIGHT;
    status.member = member;
    status.due_ms = now_ms + ack_timeout_ms(&group->options, slot);
    myco__slot_set_status(group, slot, status);
    group->now_ms = now_ms;
    mark_delivery_dirty(group, slot->offset);
}

static bool deliver_slot(struct myco_group *group, struct myco__slot *slot, uint64_t member,
    struct myco_group_delivery *delivery)
{
    await_ack(group, slot, member, group->now_ms);
    delivery->offset = slot->offset;
    delivery->attempt = slot->status.failure_count + 1u;
    return true;
}

static bool must_await_commit(
    const struct myco_group *group, const struct myco_partition_view *partition)
{
    return group->options.order_mode != MYCO_ORDER_NONE &&
           partition->has_uncommitted_acks_of_others;
}

static bool deliver_ready(struct myco_group *group, const struct myco_partition_view *partition,
    uint64_t member, struct myco_group_delivery *delivery)
{
    while (!myco_list_empty(&group->ready_slots)) {
        struct myco__slot *slot = slot_of_link(group->ready_slots.next);
        uint64_t key;
        if (group->options.order_mode != MYCO_ORDER_NONE && slot->offset >= group->cursor) {
            set_slot_state(group, slot, MYCO__SLOT_NEW, 0); /* It must join its key's queue. */
            continue;
        }
        if (slot->key_prev) {
            set_slot_state(group, slot, MYCO__SLOT_HELD, 0);
            continue;
        }
        if (must_await_commit(group, partition) &&
            slot->ready_change_number > group->committed_changes)
            return false;
        enum myco_group_verdict verdict = partition->classify(slot->offset, &key, partition->data);
        if (verdict == MYCO_GROUP_UNKNOWN) return false;
        if (verdict == MYCO_GROUP_DELIVER) return deliver_slot(group, slot, member, delivery);
        ack_range(group, slot->offset, slot->offset);
    }
    return false;
}

/* Acknowledges the messages from the cursor to `last` without delivering them. */
static void skip_messages_through(struct myco_group *group, uint64_t last)
{
    uint64_t first_offset = group->cursor;
    group->cursor = last + 1;
    ack_range(group, first_offset, last);
    if ((first_offset - 1) / SKIPS_PER_PROGRESS_WRITE != last / SKIPS_PER_PROGRESS_WRITE)
        group->changes++;
}

void myco_group_skip_through(struct myco_group *group, uint64_t last)
{
    if (last >= group->cursor && is_in_span_limit(group, last)) skip_messages_through(group, last);
}

/* An adopted delivery is in progress already, but has yet to join the queue of its key. */
static bool needs_admission(const struct myco_group *group, const struct myco__slot *slot)
{
    return slot->status.state == MYCO__SLOT_NEW ||
           (group->options.order_mode != MYCO_ORDER_NONE && slot->status.state != MYCO__SLOT_DEAD);
}

/* Moves the cursor past offsets that are acked, unwanted or in progress. True if it moved. */
static bool advance_cursor(struct myco_group *group, const struct myco_partition_view *partition)
{
    uint64_t offset = group->cursor;
    uint64_t wanted = partition->candidate_offsets
                          ? myco_offsets_next(partition->candidate_offsets, offset)
                          : offset;
    struct myco_offset_run acked = myco_offsets_find_run(&group->acked, offset);
    const struct myco__slot *slot = slot_at(group, offset);
    if (!wanted || wanted > partition->last_offset) wanted = partition->last_offset + 1;
    if (wanted > offset) { /* An earlier primary or filter may have delivered a message between. */
        uint64_t in_flight = myco_offsets_next(&group->slots, offset);
        if (in_flight && in_flight < wanted) wanted = in_flight;
    }
    if (acked.first == offset)
        group->cursor = acked.last + 1;
    else if (wanted > offset)
        skip_messages_through(group,
            is_in_span_limit(group, wanted - 1) ? wanted - 1 : group->floor + MYCO_GROUP_SPAN_MAX);
    else if (slot && !needs_admission(group, slot))
        group->cursor++;
    return group->cursor > offset;
}

/* Returns true if a message is deliverable now. Else it waits for its key's turn or retry time. */
static bool admit_slot(struct myco_group *group, struct myco__slot *slot, uint64_t key)
{
    uint8_t order_mode = group->options.order_mode;
    bool is_first = order_mode == MYCO_ORDER_NONE ||
                    key_queue_append(group, slot, order_mode == MYCO_ORDER_ALL ? 0 : key);
    if (slot->status.state != MYCO__SLOT_NEW) return false;
    if (slot->status.due_ms > group->now_ms)
        set_slot_state(group, slot, MYCO__SLOT_WAITING, slot->status.due_ms);
    else if (!is_first)
        set_slot_state(group, slot, MYCO__SLOT_HELD, 0);
    return slot->status.state == MYCO__SLOT_NEW;
}

bool myco_group_is_blocked(const struct myco_group *group, uint64_t member)
{
    const struct myco__group_member *member_state = myco_map_get(&group->members, member);
    return group->unknown_key_count || (member_state && member_state->has_suspect_message);
}

bool myco_group_take_message(struct myco_group *group, const struct myco_partition_view *partition,
    uint64_t member, struct myco_group_delivery *delivery)
{
    delivery->has_more = false;
    group->now_ms = partition->now_ms;
    if (myco_group_is_blocked(group, member)) return false;
    if (deliver_ready(group, partition, member, delivery)) return true;
    for (unsigned scanned = 0; group->cursor <= partition->last_offset; scanned++) {
        uint64_t offset = group->cursor, key = 0;
        if (myco_group_pending_count(group) >= group->options.pending_max) return false;
        if (!is_in_span_limit(group, offset)) return false;
        if (scanned == MESSAGES_SCANNED_PER_TAKE_MAX) return !(delivery->has_more = true);
        if (advance_cursor(group, partition)) continue;
        enum myco_group_verdict verdict = partition->classify(offset, &key, partition->data);
        if (verdict == MYCO_GROUP_UNKNOWN) return false;
        if (verdict == MYCO_GROUP_SKIP) {
            skip_messages_through(group, offset);
            continue;
        }
        group->cursor++;
        struct myco__slot *slot = myco__group_get_slot(group, offset);
        if (!admit_slot(group, slot, key)) continue;
        if (!must_await_commit(group, partition))
            return deliver_slot(group, slot, member, delivery);
        ready_queue_push(group, slot);
    }
    return false;
}

/* ── Failures ── */

static struct myco__slot *find_in_flight(
    const struct myco_group *group, uint64_t member, uint64_t offset)
{
    struct myco__slot *slot = any_slot_at(group, offset);
    if (!slot || slot->status.state != MYCO__SLOT_IN_FLIGHT) return NULL;
    /* After a failover, an in-flight message's consumer is unknown, so any consumer matches. */
    bool is_owner = !member || !slot->status.member || slot->status.member == member;
    return is_owner ? slot : NULL;
}

static uint64_t backoff_delay_ms(const struct myco_group *group, uint16_t attempts)
{
    return myco_backoff(
        group->options.backoff_ms, group->options.backoff_ms_max, attempts - (attempts > 0));
}

static void mark_dead_letter(struct myco_group *group, struct myco__slot *slot, const char *reason)
{
    set_slot_state(group, slot, MYCO__SLOT_DEAD, 0);
    slot->failure_reason = myco_strdup(reason);
    if (strlen(reason) > MYCO_GROUP_FAILURE_REASON_SIZE_MAX)
        slot->failure_reason[MYCO_GROUP_FAILURE_REASON_SIZE_MAX] = 0;
}

static bool out_of_attempts(const struct myco_group_options *options, const struct myco__slot *slot)
{
    return options->attempts_max && slot->status.failure_count >= options->attempts_max;
}

void myco_group_fail(struct myco_group *group, uint64_t member, uint64_t offset, uint32_t after_ms,
    const char *reason, uint64_t now_ms)
{
    struct myco__slot *slot = find_in_flight(group, member, offset);
    group->now_ms = now_ms;
    if (!slot || release_key_of_deleted(group, offset)) return;
    struct myco__slot_status status = {.state = MYCO__SLOT_WAITING,
        .failure_count =
            (uint16_t)(slot->status.failure_count + (slot->status.failure_count < UINT16_MAX)),
        .is_retried_alone = reason == reason_disconnected};
    status.due_ms = now_ms + (after_ms == UINT32_MAX ? backoff_delay_ms(group, status.failure_count)
                                                     : after_ms);
    myco__slot_set_status(group, slot, status);
    if (out_of_attempts(&group->options, slot)) mark_dead_letter(group, slot, reason);
    slot->last_failure_change_number = ++group->changes;
    group->failures++;
    mark_dirty(group, offset, offset);
}

/* Adjusts the messages in progress to new options: their ack timeouts, and the attempt limit. */
static void apply_options(struct myco_group *group, const struct myco_group_options *options)
{
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, 1) {
        struct myco__slot *slot = run.value;
        uint8_t state = slot->status.state;
        if (state == MYCO__SLOT_IN_FLIGHT) {
            uint64_t extended_ms = slot->status.due_ms + ack_timeout_ms(options, slot);
            uint32_t old_ms = ack_timeout_ms(&group->options, slot);
            set_slot_state(group, slot, state, extended_ms > old_ms ? extended_ms - old_ms : 0);
        } else if (state != MYCO__SLOT_HELD && state != MYCO__SLOT_DEAD &&
                   out_of_attempts(options, slot)) {
            mark_dead_letter(group, slot, reason_limit_lowered);
            slot->last_failure_change_number = ++group->changes;
        }
    }
}

void myco_group_renew(struct myco_group *group, uint64_t member, uint64_t offset, uint64_t now_ms)
{
    struct myco__slot *slot = find_in_flight(group, member, offset);
    if (slot) await_ack(group, slot, slot->status.member, now_ms);
}

void myco_group_adopt_delivery(struct myco_group *group, uint64_t member, uint64_t offset,
    bool is_deleted, uint32_t timeout_ms, uint64_t now_ms)
{
    bool holds_keys = offset && is_deleted && group->options.order_mode != MYCO_ORDER_NONE;
    if ((myco__group_is_acked(group, offset) && !holds_keys) || !is_in_span_limit(group, offset) ||
        group->slots.count + group->deleted_slots.count >= MYCO_GROUP_SPAN_MAX)
        return;
    struct myco__slot *slot = any_slot_at(group, offset);
    if (!slot) slot = myco__group_get_slot(group, offset);
    if (slot->status.state == MYCO__SLOT_DEAD) return;
    await_ack(group, slot, member, now_ms);
    if (timeout_ms) set_slot_state(group, slot, MYCO__SLOT_IN_FLIGHT, now_ms + timeout_ms);
    if (holds_keys) myco_group_on_removed(group, offset, offset);
}

void myco_group_requeue(struct myco_group *group, uint64_t member, uint64_t offset)
{
    struct myco__slot *slot = find_in_flight(group, member, offset);
    if (!slot || release_key_of_deleted(group, offset)) return;
    restore_to_ready_queue(group, slot);
    mark_delivery_dirty(group, offset);
}

void myco_group_leave(struct myco_group *group, uint64_t member, bool died, uint64_t now_ms)
{
    struct myco_offsets in_flight = {0};
    if (!group->options.is_relayed) myco__group_find_in_flight(group, member, &in_flight);
    MYCO_OFFSETS_EACH (offset, &in_flight, 1, UINT64_MAX) {
        if (release_key_of_deleted(group, offset)) continue;
        struct myco__slot *slot = slot_at(group, offset);
        uint32_t limit = group->options.attempts_max;
        bool is_last_attempt = limit && slot->status.failure_count + 1u >= limit;
        if (died && (!is_last_attempt || slot->status.is_retried_alone)) {
            myco_group_fail(group, member, offset, 0, reason_disconnected, now_ms);
        } else {
            myco_group_requeue(group, member, offset);
            slot->status.is_retried_alone |= died; /* It is indexed only while in flight. */
        }
    }
    myco_offsets_free(&in_flight);
}

static void expire_slot(struct myco_group *group, struct myco__slot *slot)
{
    bool is_relayed = group->options.is_relayed;
    if (slot->status.state == MYCO__SLOT_NEW) set_slot_state(group, slot, MYCO__SLOT_NEW, 0);
    if (slot->status.state == MYCO__SLOT_IN_FLIGHT)
        myco_group_fail(
            group, 0, slot->offset, is_relayed ? 0 : UINT32_MAX, reason_timeout, group->now_ms);
    /* A retry normally waits until its failure is committed. With `is_relayed` it does not wait, so
     * that no new message overtakes it. */
    if (slot->status.state == MYCO__SLOT_WAITING && slot->status.due_ms <= group->now_ms &&
        (is_relayed || slot->last_failure_change_number <= group->committed_changes))
        ready_queue_push(group, slot);
}

uint64_t myco_group_tick(struct myco_group *group, uint64_t now_ms)
{
    struct myco_offsets overdue = {0};
    group->now_ms = now_ms;
    myco__group_find_due_offsets(group, &overdue);
    MYCO_OFFSETS_EACH (offset, &overdue, 1, UINT64_MAX)
        if (!release_key_of_deleted(group, offset)) expire_slot(group, slot_at(group, offset));
    myco_offsets_free(&overdue);
    MYCO_CHECK_INVARIANTS(myco_group_check_invariants(group));
    return myco_group_next_due_ms(group);
}

uint64_t myco_group_next_due_ms(const struct myco_group *group)
{
    return group->timers.count ? myco_heap_first(&group->timers)->key : UINT64_MAX;
}

bool myco_group_next_dead_letter(const struct myco_group *group, uint64_t after, uint64_t *offset,
    uint32_t *attempts, const char **reason)
{
    MYCO_OFFSETS_EACH (dead_offset, &group->dead_letter_offsets, after + 1, UINT64_MAX) {
        const struct myco__slot *slot = slot_at(group, dead_offset);
        if (slot->last_failure_change_number > group->committed_changes) continue;
        *offset = dead_offset;
        *attempts = slot->status.failure_count;
        *reason = slot->failure_reason;
        return true;
    }
    return false;
}

/* ── Commits ── */

uint64_t myco_group_change_count(const struct myco_group *group)
{
    return group->changes;
}

void myco_group_mark_changed(struct myco_group *group)
{
    group->changes++;
}

void myco_group_set_committed_changes(struct myco_group *group, uint64_t changes)
{
    if (changes > group->committed_changes) group->committed_changes = changes;
}

uint64_t myco_group_committed_changes(const struct myco_group *group)
{
    return group->committed_changes;
}

uint64_t myco_group_ack_floor(const struct myco_group *group)
{
    return group->floor;
}
