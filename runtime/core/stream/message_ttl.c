/* See message_ttl.h. A deadline is stored as u64 log time and u8 is_tombstone.
 *
 * Deadlines are indexed in offset sets, where messages that expire in the same millisecond form one
 * run. That takes 11 bytes per message at 10 messages per millisecond, and 1.1 at 100. base/heap.h
 * would take at least 24. It would win only at low rates: 1 message per millisecond takes 101. */
#include "core/stream/message_ttl.h"

#include "core/stream/delete_and_purge.h"
#include "core/stream/record_builder.h"
#include "core/stream/stream_internal.h"
#include "core/stream/subject_index_build.h"
#include "store/shard_time.h"
#include "stream/subject_index.h"

#define NO_DEADLINE         MYCO_ENTRY_OFFSET_MAX /* The most that a myco_offsets can hold. */
#define REMOVED_DEADLINE_MS 1     /* Makes a removed message's deadline due, so it is cleaned up. */
#define EXPIRIES_PER_STEP   2048u /* The most messages that one step expires. */
#define RETRY_MS            10
#define TIMER_HORIZON_MS    2000 /* Later deadlines are left to the partition's tick. */

struct deadline_slot {
    uint64_t due_ms;
    struct myco_offsets offsets;
};

static uint64_t deadline_after(uint64_t time_ms, uint64_t ttl_ms)
{
    return ttl_ms < NO_DEADLINE - time_ms ? time_ms + ttl_ms : NO_DEADLINE;
}

struct myco_write core_make_deadline_write(const struct core_partition *partition, uint64_t offset,
    uint64_t ttl_ms, bool is_tombstone, struct core_deadline_write_buffer *bytes)
{
    uint64_t due_ms = deadline_after(core_expiry_now(partition->replica), ttl_ms);
    for (int i = 0; i < 8; i++) bytes->value[i] = (uint8_t)(due_ms >> 8 * i);
    bytes->value[8] = is_tombstone;
    return (struct myco_write){.op = MYCO_OP_PUT,
        .key = myco_offset_key(CORE_DEADLINE_KEY_PREFIX, offset, bytes->key),
        .value = myco_bytes(bytes->value, sizeof bytes->value)};
}

static bool is_tombstone(const struct core_partition *partition, uint64_t offset)
{
    struct myco_table_item item;
    if (!core_partition_item_with_uncommitted(partition, CORE_DEADLINE_KEY_PREFIX, offset, &item))
        return false;
    struct myco_reader in = myco_reader(item.value.data, item.value.size);
    myco_read_u64(&in);
    return myco_read_u8(&in);
}

static void free_deadline_slot(struct deadline_slot *slot)
{
    myco_offsets_free(&slot->offsets);
    myco_free(slot);
}

static void remove_deadline(struct core_deadlines *deadlines, uint64_t offset)
{
    struct deadline_slot *slot = myco_offsets_value(&deadlines->by_offset, offset);
    if (!slot) return;
    myco_offsets_remove(&deadlines->by_offset, offset, offset);
    myco_offsets_remove(&slot->offsets, offset, offset);
    if (slot->offsets.count) return;
    myco_offsets_remove(&deadlines->by_time, slot->due_ms, slot->due_ms);
    free_deadline_slot(slot);
}

static void set_deadline(struct core_deadlines *deadlines, uint64_t offset, uint64_t due_ms)
{
    remove_deadline(deadlines, offset);
    struct deadline_slot *slot = myco_offsets_value(&deadlines->by_time, due_ms);
    if (!slot) {
        slot = myco_alloc(sizeof *slot);
        slot->due_ms = due_ms;
        myco_offsets_add(&deadlines->by_time, due_ms, due_ms, slot);
    }
    myco_offsets_add(&slot->offsets, offset, offset, NULL);
    myco_offsets_add(&deadlines->by_offset, offset, offset, slot);
}

void core_message_deadline_on_entry_stored(
    struct core_partition *partition, struct myco_slice key, struct myco_slice value)
{
    uint64_t offset = myco_offset_from_key(CORE_DEADLINE_KEY_PREFIX, key);
    if (!offset) return;
    struct myco_reader in = myco_reader(value.data, value.size);
    uint64_t due_ms = myco_read_u64(&in);
    if (due_ms && due_ms <= NO_DEADLINE)
        set_deadline(&partition->deadlines, offset, due_ms);
    else
        remove_deadline(&partition->deadlines, offset);
}

void core_deadlines_on_removed(struct core_partition *partition, uint64_t first, uint64_t last)
{
    MYCO_OFFSETS_EACH (
        offset, &partition->deadlines.by_offset, max_u64(first, partition->first), last)
        set_deadline(&partition->deadlines, offset, REMOVED_DEADLINE_MS);
}

static void on_due(void *data)
{
    struct core_partition *partition = data;
    partition->retention.is_due = true;
    core_partition_schedule_pending_work(partition);
}

void core_message_deadlines_init(struct core_partition *partition)
{
    myco_timer_init(&partition->deadlines.timer, partition->replica->core->env, on_due, partition);
}

void core_message_deadlines_free(struct core_partition *partition)
{
    myco_timer_stop(&partition->deadlines.timer);
    MYCO_OFFSET_RUNS_EACH (run, &partition->deadlines.by_time, 1) free_deadline_slot(run.value);
    myco_offsets_free(&partition->deadlines.by_time);
    myco_offsets_free(&partition->deadlines.by_offset);
}

/* ── Expiry ── A step that fails is repeated, because only commits change the index. */

static bool is_being_removed(
    const struct core_partition *partition, const struct myco_offsets *victims, uint64_t offset)
{
    return offset < partition->pending_first ||
           myco_offsets_has(&partition->pending_removals, offset) ||
           myco_offsets_has(victims, offset);
}

static bool subject_loses_all_messages(const struct core_partition *partition,
    const struct myco_offsets *victims, const struct myco_indexed_subject *subject)
{
    uint64_t offset = myco_offsets_previous(&subject->offsets, UINT64_MAX);
    while (offset && is_being_removed(partition, victims, offset))
        offset = myco_offsets_previous(&subject->offsets, offset - 1);
    return !offset;
}

/* Removes expired messages. If a subject is left empty, can append a marker message for it. */
static int expire_messages(
    struct core_partition *partition, const struct myco_offsets *due, bool writes_markers)
{
    struct myco_offsets victims = {0};
    uint64_t last_removable = core_last_removable_offset(partition, myco_offsets_next(due, 1));
    int rc = writes_markers ? core_index_ensure_built(partition) : 0;
    MYCO_OFFSETS_EACH (offset, due, 1, last_removable) {
        if (rc) break;
        if (is_being_removed(partition, &victims, offset)) continue;
        core_removal_add_message(partition, &victims, offset);
        const struct myco_indexed_subject *subject =
            writes_markers ? myco_subject_index_at(core_index_get(partition), offset) : NULL;
        if (!subject || is_tombstone(partition, offset) ||
            !subject_loses_all_messages(partition, &victims, subject))
            continue;
        rc = core_partition_append_expiry_marker(partition, subject->name, &victims);
        myco_offsets_free(&victims);
    }
    if (!rc && victims.count) rc = core_partition_remove(partition, &victims, NULL, NULL, 0);
    myco_offsets_free(&victims);
    return rc;
}

static void delete_deadlines(struct core_partition *partition, const struct myco_offsets *obsolete)
{
    struct core_writes writes = {0};
    struct myco_table_item item;
    MYCO_OFFSETS_EACH (offset, obsolete, 1, UINT64_MAX)
        if (core_partition_item_with_uncommitted(
                partition, CORE_DEADLINE_KEY_PREFIX, offset, &item))
            core_writes_delete(&writes, CORE_DEADLINE_KEY_PREFIX, offset);
    /* After a failure, the deadlines remain due, and the next run deletes them. */
    if (core_writes_count(&writes)) (void)core_writes_append_to_log(&writes, partition, NULL);
    core_writes_free(&writes);
}

static void collect_offsets_past_deadline(
    const struct core_partition *partition, struct myco_offsets *due, struct myco_offsets *obsolete)
{
    uint64_t now_ms = core_expiry_now(partition->replica);
    MYCO_OFFSET_RUNS_EACH (run, &partition->deadlines.by_time, 1) {
        const struct deadline_slot *slot = run.value;
        MYCO_OFFSETS_EACH (offset, &slot->offsets, 1, UINT64_MAX) {
            if (slot->due_ms > now_ms || due->count == EXPIRIES_PER_STEP) return;
            if (obsolete->count == EXPIRIES_PER_STEP && slot->due_ms == REMOVED_DEADLINE_MS) break;
            if (obsolete->count == 2 * EXPIRIES_PER_STEP) return;
            myco_offsets_add(
                myco_offsets_has(&partition->live, offset) ? due : obsolete, offset, offset, NULL);
        }
    }
}

static void collect_expired_offsets(
    struct core_partition *partition, uint64_t ttl_ms, struct myco_offsets *due)
{
    struct core_deadlines *deadlines = &partition->deadlines;
    uint64_t now_ms = myco_shard_date_ms(partition->replica->shard);
    unsigned messages_left = EXPIRIES_PER_STEP;
    bool is_oldest = true;
    if (deadline_after(deadlines->oldest_ms, ttl_ms) > now_ms) return;
    MYCO_OFFSETS_EACH (offset, &partition->live, deadlines->no_expiry_offset + 1, partition->last) {
        const struct deadline_slot *slot = myco_offsets_value(&deadlines->by_offset, offset);
        struct myco_stream_entry entry = {0};
        if (!messages_left--) return;
        if (slot && slot->due_ms == NO_DEADLINE) {
            if (is_oldest) deadlines->no_expiry_offset = offset;
            continue;
        }
        if (core_partition_find(partition, offset, NULL, &entry) == CORE_LOADING) return;
        if (is_oldest) deadlines->oldest_ms = entry.time_ms;
        is_oldest = false;
        if (deadline_after(entry.time_ms, ttl_ms) > now_ms) return;
        myco_offsets_add(due, offset, offset, NULL);
    }
}

bool core_expires_ttl_per_message(
    const struct core_partition *partition, const struct myco_septum_options *options)
{
    return options->ttl_ms &&
           (options->marker_ttl_ms || myco_offsets_has(&partition->deadlines.by_time, NO_DEADLINE));
}

uint64_t core_deadlines_delay_ms(
    const struct core_partition *partition, const struct myco_septum_options *options)
{
    const struct core_deadlines *deadlines = &partition->deadlines;
    uint64_t due_ms =
        deadlines->by_time.count ? myco_offsets_next(&deadlines->by_time, 1) : NO_DEADLINE;
    if (core_expires_ttl_per_message(partition, options) &&
        myco_offsets_next(&partition->live, deadlines->no_expiry_offset + 1))
        due_ms =
            min_u64(due_ms, deadline_after(deadlines->oldest_ms +
                                               myco_shard_clock_lead_ms(partition->replica->shard),
                                options->ttl_ms));
    if (due_ms == NO_DEADLINE) return UINT64_MAX;
    return saturating_sub(due_ms, core_expiry_now(partition->replica));
}

void core_deadlines_run(struct core_partition *partition, const struct myco_septum_options *options)
{
    struct myco_offsets due_offsets = {0}, obsolete = {0};
    if (core_deadlines_delay_ms(partition, options) > TIMER_HORIZON_MS) return;
    collect_offsets_past_deadline(partition, &due_offsets, &obsolete);
    if (core_expires_ttl_per_message(partition, options))
        collect_expired_offsets(partition, options->ttl_ms, &due_offsets);
    int rc = due_offsets.count
                 ? expire_messages(partition, &due_offsets, options->marker_ttl_ms > 0)
                 : 0;
    if (obsolete.count) delete_deadlines(partition, &obsolete);
    myco_offsets_free(&due_offsets);
    myco_offsets_free(&obsolete);
    uint64_t delay_ms = core_deadlines_delay_ms(partition, options);
    if (!rc && delay_ms <= TIMER_HORIZON_MS)
        myco_timer_start(&partition->deadlines.timer, max_u64(delay_ms, RETRY_MS), 0);
}
