/* Encodes a consumer group's state, which is stored in the partition:
 *
 *     u8 format │ options │ u64 floor │ slice bits: which offsets from floor + 1 on are acked
 *     u32 count │ for each failed message: u32 offset - floor, u16 attempts, u64 ms left, u8 dead,
 *                 str reason (if dead)
 *
 * Format 2 is written only if format 1 cannot hold the state. In place of the bits, it has the
 * acked and the abandoned offsets, each as u32 count and u64 first, u64 last of every run. Its
 * slots begin with u64 offset - floor and u32 length, because the deliveries of one batch share an
 * entry. `dead` is an enum stored_state.
 *
 * A delta (format 3) replaces everything that is stored about some ranges of offsets:
 *
 *     u8 format │ u64 ms since the previous write │ u64 floor │ the ranges
 *     the acked offsets, the abandoned offsets and the slots in those ranges, as in format 2 */
#include <string.h>

#include "base/mem.h"
#include "platform/bytes.h"
#include "stream/consumer_group_internal.h"
#include "stream/message_codec.h"

#define FORMAT_BITMAP    1
#define FORMAT_SPARSE    2
#define FORMAT_DELTA     3
#define TIME_MS_MAX      (UINT64_MAX / 4) /* Keeps sums of times from overflowing. */
#define HAS_MORE_OPTIONS 0x80 /* A flag in the `order_mode` byte: further options follow. */

enum group_option_flag {
    OPTION_RELAYED = 1,
    OPTION_START = 2,
    OPTION_OWNER = 4,
    OPTION_JOINED = 8
};
enum stored_state { STORED_FAILED, STORED_DEAD, STORED_IN_FLIGHT };

static bool has_more_options(const struct myco_group_options *options)
{
    return options->latest_at || options->is_relayed || options->ack_timeout_step_count ||
           options->start_ms || options->owner || options->joined_ms;
}

void myco_group_options_write(const struct myco_group_options *options, struct myco_buf *out)
{
    myco_buf_u32(out, options->ack_timeout_ms);
    myco_buf_u32(out, options->attempts_max);
    myco_buf_u32(out, options->backoff_ms);
    myco_buf_u32(out, options->backoff_ms_max);
    myco_buf_u32(out, options->pending_max);
    myco_buf_u32(out, options->idle_ms);
    myco_buf_u8(
        out, (uint8_t)(options->order_mode | (has_more_options(options) ? HAS_MORE_OPTIONS : 0)));
    myco_buf_str(out, options->filter);
    myco_buf_str(out, options->dead_letter_stream);
    if (!has_more_options(options)) return;
    myco_buf_u64(out, options->latest_at);
    myco_buf_u8(out,
        (uint8_t)((options->is_relayed ? OPTION_RELAYED : 0) |
                  (options->start_ms ? OPTION_START : 0) | (options->owner ? OPTION_OWNER : 0) |
                  (options->joined_ms ? OPTION_JOINED : 0)));
    if (options->start_ms) myco_buf_u64(out, options->start_ms);
    if (options->owner) myco_buf_u64(out, options->owner);
    if (options->joined_ms) myco_buf_u64(out, options->joined_ms);
    myco_buf_u8(out, options->ack_timeout_step_count);
    for (unsigned i = 0; i < options->ack_timeout_step_count; i++)
        myco_buf_u32(out, options->ack_steps_ms[i]);
}

static void read_extended_options(struct myco_reader *in, struct myco_group_options *options)
{
    options->order_mode -= HAS_MORE_OPTIONS;
    options->latest_at = myco_read_u64(in);
    uint8_t flags = myco_read_u8(in);
    options->is_relayed = flags & OPTION_RELAYED;
    if (flags & OPTION_START) options->start_ms = myco_read_u64(in);
    if ((flags & OPTION_START) && !options->start_ms) in->failed = true;
    if (flags & OPTION_OWNER) options->owner = myco_read_u64(in);
    if ((flags & OPTION_OWNER) && !options->owner) in->failed = true;
    if (flags & OPTION_JOINED) options->joined_ms = myco_read_u64(in);
    if ((flags & OPTION_JOINED) && !options->joined_ms) in->failed = true;
    options->ack_timeout_step_count = myco_read_u8(in);
    if (flags > (OPTION_RELAYED | OPTION_START | OPTION_OWNER | OPTION_JOINED) ||
        !has_more_options(options) ||
        options->ack_timeout_step_count > MYCO_GROUP_ACK_TIMEOUT_STEPS_MAX)
        in->failed = true;
    for (unsigned i = 0; i < options->ack_timeout_step_count && !in->failed; i++)
        options->ack_steps_ms[i] = myco_read_u32(in);
}

bool myco_group_options_read(struct myco_reader *in, struct myco_group_options *options)
{
    memset(options, 0, sizeof *options);
    options->ack_timeout_ms = myco_read_u32(in);
    options->attempts_max = myco_read_u32(in);
    options->backoff_ms = myco_read_u32(in);
    options->backoff_ms_max = myco_read_u32(in);
    options->pending_max = myco_read_u32(in);
    options->idle_ms = myco_read_u32(in);
    options->order_mode = myco_read_u8(in);
    myco_read_str(in, options->filter, sizeof options->filter);
    myco_read_str(in, options->dead_letter_stream, sizeof options->dead_letter_stream);
    if (options->order_mode & HAS_MORE_OPTIONS) read_extended_options(in, options);
    if (myco_filter_check(myco_str(options->filter), NULL)) in->failed = true;
    if (options->order_mode > MYCO_ORDER_ALL) in->failed = true;
    return !in->failed;
}

static void write_acked_bitmap(const struct myco_group *group, struct myco_buf *out)
{
    uint8_t bits[MYCO_GROUP_SPAN_MAX / 8];
    uint64_t last_acked = myco_offsets_previous(&group->acked, UINT64_MAX), base = group->floor + 1;
    size_t bitmap_size = last_acked ? (last_acked - base) / 8 + 1 : 0;
    memset(bits, 0, bitmap_size);
    MYCO_OFFSET_RUNS_EACH (run, &group->acked, base)
        for (uint64_t i = run.first - base; i <= run.last - base; i++)
            bits[i / 8] |= (uint8_t)(1u << (i % 8));
    myco_buf_slice(out, myco_bytes(bits, bitmap_size));
}

/* Fills in a count for which four bytes were reserved at `pos`. */
static void patch_count(struct myco_buf *out, size_t pos, uint32_t count)
{
    if (!out->failed) myco_store_le(out->data + pos, count, 4);
}

/* Writes the intersection of `set` and `ranges`, as ranges of offsets. */
static void write_intersecting_ranges(
    const struct myco_offsets *set, const struct myco_offsets *ranges, struct myco_buf *out)
{
    size_t count_pos = out->size;
    uint32_t run_count = 0;
    myco_buf_u32(out, 0);
    MYCO_OFFSET_RUNS_EACH (range, ranges, 1) {
        MYCO_OFFSET_RUNS_EACH (run, set, range.first) {
            if (run.first > range.last) break;
            myco_buf_u64(out, run.first);
            myco_buf_u64(out, run.last < range.last ? run.last : range.last);
            run_count++;
        }
    }
    patch_count(out, count_pos, run_count);
}

static enum stored_state stored_state(const struct myco_group *group, const struct myco__slot *slot)
{
    if (slot->status.state == MYCO__SLOT_IN_FLIGHT && group->options.is_relayed)
        return STORED_IN_FLIGHT;
    return slot->status.state == MYCO__SLOT_DEAD ? STORED_DEAD : STORED_FAILED;
}

/* Returns whether to save a message's delivery state. If not, a failover resets it to attempt 1. */
static bool must_save_slot(const struct myco_group *group, const struct myco__slot *slot)
{
    return stored_state(group, slot) == STORED_IN_FLIGHT || slot->status.failure_count;
}

static void write_slot(
    const struct myco_group *group, const struct myco__slot *slot, struct myco_buf *out)
{
    enum stored_state state = stored_state(group, slot);
    /* NEW has a delay too: a failed message is loaded as NEW, with its remaining retry delay. */
    bool has_delay = slot->status.state == MYCO__SLOT_WAITING ||
                     slot->status.state == MYCO__SLOT_NEW || state == STORED_IN_FLIGHT;
    myco_buf_u16(out, slot->status.failure_count);
    myco_buf_u64(out,
        has_delay && slot->status.due_ms > group->now_ms ? slot->status.due_ms - group->now_ms : 0);
    myco_buf_u8(out, (uint8_t)state);
    myco_buf_str(out, slot->failure_reason ? slot->failure_reason : "");
}

/* Finds the first message from `offset` to `last` whose state must be saved. With the option
 * `is_relayed`, the returned range also covers the following messages in the same state. */
static struct myco_offset_run next_run_to_save(
    const struct myco_group *group, uint64_t offset, uint64_t last)
{
    struct myco_offset_run stored = {0};
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, offset) {
        const struct myco__slot *first = stored.value, *slot = run.value;
        if (run.first > last) break;
        if (!first) {
            if (must_save_slot(group, slot)) stored = run;
            continue;
        }
        if (run.first != stored.last + 1 || stored_state(group, first) != STORED_IN_FLIGHT ||
            slot->status.state != first->status.state ||
            slot->status.failure_count != first->status.failure_count ||
            slot->status.due_ms != first->status.due_ms)
            break;
        stored.last++;
    }
    return stored;
}

static void write_slots(const struct myco_group *group, const struct myco_offsets *ranges,
    bool sparse, struct myco_buf *out)
{
    size_t count_pos = out->size;
    uint32_t slot_count = 0;
    myco_buf_u32(out, 0);
    MYCO_OFFSET_RUNS_EACH (range, ranges, 1) {
        struct myco_offset_run run = {.last = range.first - 1};
        while ((run = next_run_to_save(group, run.last + 1, range.last)).first) {
            if (sparse) {
                myco_buf_u64(out, run.first - group->floor);
                myco_buf_u32(out, (uint32_t)(run.last + 1 - run.first));
            } else {
                myco_buf_u32(out, (uint32_t)(run.first - group->floor));
            }
            write_slot(group, run.value, out);
            slot_count++;
        }
    }
    patch_count(out, count_pos, slot_count);
}

void myco_group_write(const struct myco_group *group, struct myco_buf *out)
{
    struct myco_offsets all_offsets = {0};
    bool is_sparse =
        group->options.is_relayed || group->abandoned.count ||
        myco__group_last_acked_or_in_progress_offset(group) - group->floor > MYCO_GROUP_SPAN_MAX;
    myco_offsets_add(&all_offsets, 1, MYCO_ENTRY_OFFSET_MAX, NULL);
    myco_buf_u8(out, is_sparse ? FORMAT_SPARSE : FORMAT_BITMAP);
    myco_group_options_write(&group->options, out);
    myco_buf_u64(out, group->floor);
    if (is_sparse) {
        write_intersecting_ranges(&group->acked, &all_offsets, out);
        write_intersecting_ranges(&group->abandoned, &all_offsets, out);
    } else {
        write_acked_bitmap(group, out);
    }
    write_slots(group, &all_offsets, is_sparse, out);
    myco_offsets_free(&all_offsets);
}

bool myco_group_write_delta(const struct myco_group *group, struct myco_buf *out)
{
    if (!group->can_save_as_delta) return false;
    myco_buf_u8(out, FORMAT_DELTA);
    myco_buf_u64(
        out, group->now_ms > group->last_write_ms ? group->now_ms - group->last_write_ms : 0);
    myco_buf_u64(out, group->floor);
    write_intersecting_ranges(&group->unsaved_offsets, &group->unsaved_offsets, out);
    write_intersecting_ranges(&group->acked, &group->unsaved_offsets, out);
    write_intersecting_ranges(&group->abandoned, &group->unsaved_offsets, out);
    write_slots(group, &group->unsaved_offsets, true, out);
    return true;
}

void myco_group_mark_state_saved(struct myco_group *group)
{
    myco_offsets_free(&group->unsaved_offsets);
    group->can_save_as_delta = true;
    group->last_write_ms = group->now_ms;
}

static void read_acked_bitmap(struct myco_group *group, struct myco_reader *in)
{
    struct myco_slice bits = myco_read_slice(in);
    const uint8_t *bitmap = bits.data;
    if (bits.size > MYCO_GROUP_SPAN_MAX / 8) in->failed = true;
    for (uint64_t i = 0, offset = group->floor + 1; i < bits.size * 8 && !in->failed; i++, offset++)
        if (bitmap[i / 8] >> (i % 8) & 1) myco_offsets_add(&group->acked, offset, offset, NULL);
}

static void read_offset_ranges(struct myco_offsets *set, uint64_t above, struct myco_reader *in)
{
    for (uint32_t count = myco_read_u32(in); count > 0 && !in->failed; count--) {
        uint64_t first = myco_read_u64(in), last = myco_read_u64(in);
        if (first <= above || last < first || last > MYCO_ENTRY_OFFSET_MAX) in->failed = true;
        if (!in->failed) myco_offsets_add(set, first, last, NULL);
        above = last;
    }
}

static bool restore_slot(
    struct myco_group *group, uint64_t offset, struct myco__slot_status status, const char *reason)
{
    if (myco__group_is_acked(group, offset) || myco_offsets_has(&group->slots, offset) ||
        group->slots.count > UINT64_C(2) * MYCO_GROUP_SPAN_MAX)
        return false;
    struct myco__slot *slot = myco__group_get_slot(group, offset);
    myco__slot_set_status(group, slot, status);
    if (status.state == MYCO__SLOT_DEAD) slot->failure_reason = myco_strdup(reason);
    return true;
}

/* Decodes the delivery state of consecutive messages. Failed ones are retried when next taken. */
static void read_slots(struct myco_group *group, bool sparse, struct myco_reader *in)
{
    char reason[MYCO_GROUP_FAILURE_REASON_SIZE_MAX + 1];
    uint64_t offset_delta = sparse ? myco_read_u64(in) : myco_read_u32(in);
    uint32_t length = sparse ? myco_read_u32(in) : 1;
    struct myco__slot_status slot = {.failure_count = myco_read_u16(in)};
    uint64_t remaining_ms = myco_read_u64(in);
    uint8_t stored_state = myco_read_u8(in);
    myco_read_str(in, reason, sizeof reason);
    slot.due_ms = remaining_ms ? group->now_ms + remaining_ms : 0;
    if (stored_state != STORED_FAILED)
        slot.state = stored_state == STORED_DEAD ? MYCO__SLOT_DEAD : MYCO__SLOT_IN_FLIGHT;
    bool valid = stored_state == STORED_IN_FLIGHT
                     ? group->options.is_relayed
                     : slot.failure_count && stored_state <= STORED_DEAD;
    if (!valid || offset_delta > (sparse ? MYCO_ENTRY_OFFSET_MAX : MYCO_GROUP_SPAN_MAX) ||
        length > MYCO_GROUP_SPAN_MAX || remaining_ms > TIME_MS_MAX)
        in->failed = true;
    for (uint32_t i = 0; i < length && !in->failed; i++)
        in->failed = !restore_slot(group, group->floor + offset_delta + i, slot, reason);
}

struct myco_group *myco_group_decode(struct myco_slice bytes, uint64_t now_ms)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    struct myco_group_options options;
    uint8_t format = myco_read_u8(&in);
    bool is_sparse = format == FORMAT_SPARSE;
    if ((format != FORMAT_BITMAP && !is_sparse) || !myco_group_options_read(&in, &options))
        return NULL;
    uint64_t ack_floor = myco_read_u64(&in);
    if (ack_floor > MYCO_ENTRY_OFFSET_MAX) return NULL;
    struct myco_group *group = myco_group_new(ack_floor);
    group->now_ms = now_ms;
    myco_group_set_options(group, &options);
    if (is_sparse) {
        myco_group_lift_span_limit(group);
        read_offset_ranges(&group->acked, ack_floor, &in);
        read_offset_ranges(&group->abandoned, 0, &in);
    } else {
        read_acked_bitmap(group, &in);
    }
    for (uint32_t count = myco_read_u32(&in); count > 0 && !in.failed; count--)
        read_slots(group, is_sparse, &in);
    if (myco_read_done(&in)) {
        group->committed_changes = group->changes;
        return group;
    }
    myco_group_free(group);
    return NULL;
}

/* Frees the state of a range of messages. Only while loading, when none is queued by key. */
static void free_message_states(struct myco_group *group, uint64_t first, uint64_t last)
{
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, first) {
        if (run.first > last) break;
        myco__slot_free(group, run.value);
    }
}

bool myco_group_apply_delta(struct myco_group *group, struct myco_slice bytes)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    struct myco_offsets ranges = {0}, acked = {0};
    uint8_t format = myco_read_u8(&in);
    uint64_t elapsed_ms = myco_read_u64(&in), floor = myco_read_u64(&in);
    if (format != FORMAT_DELTA || floor < group->floor || floor > MYCO_ENTRY_OFFSET_MAX ||
        elapsed_ms > TIME_MS_MAX - group->now_ms)
        return false;
    group->now_ms += elapsed_ms; /* This time also counts towards the stored retry delays. */
    group->floor = floor;
    group->cursor = floor + 1;
    free_message_states(group, 1, floor);
    myco_offsets_remove(&group->acked, 1, floor);
    read_offset_ranges(&ranges, 0, &in);
    MYCO_OFFSET_RUNS_EACH (range, &ranges, 1) {
        free_message_states(group, range.first, range.last);
        myco_offsets_remove(&group->abandoned, range.first, range.last);
    }
    read_offset_ranges(&acked, floor, &in);
    MYCO_OFFSET_RUNS_EACH (run, &acked, 1) {
        if (myco_offsets_count(&group->slots, run.first, run.last)) in.failed = true;
        myco_offsets_add(&group->acked, run.first, run.last, NULL);
    }
    read_offset_ranges(&group->abandoned, 0, &in);
    for (uint32_t count = myco_read_u32(&in); count > 0 && !in.failed; count--)
        read_slots(group, true, &in);
    myco_offsets_free(&ranges);
    myco_offsets_free(&acked);
    return myco_read_done(&in);
}

void myco_group_rebase_timers(struct myco_group *group, uint64_t now_ms, uint64_t age_ms)
{
    bool has_gap = now_ms + age_ms > group->now_ms; /* Time has passed since the last delta. */
    if (has_gap) group->now_ms = now_ms + age_ms;
    MYCO_OFFSET_RUNS_EACH (run, &group->slots, 1) {
        struct myco__slot *slot = run.value;
        struct myco__slot_status status = slot->status;
        status.due_ms = status.due_ms > group->now_ms ? status.due_ms - group->now_ms + now_ms : 0;
        myco__slot_set_status(group, slot, status);
    }
    group->now_ms = now_ms;
    myco_group_mark_state_saved(group);
    group->can_save_as_delta = !has_gap; /* The times of further deltas would omit the gap. */
}
