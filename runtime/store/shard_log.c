/* A shard's in-memory log: a ring of records, the list of epochs, and the durable offset.
 *
 * The ring holds every unapplied record, and as many applied ones as lagging members may need. The
 * list of epochs reaches further back, so that two replicas can find where their logs last agree
 * (shard_primary.c) even after the records there were trimmed. */
#include "store/shard_internal.h"

#include <string.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#define TRIM_PREFETCH_DISTANCE 1

void myco__record_free(struct myco__record *record)
{
    if (record == NULL) return;
    MYCO_ASSERT(record->completions == NULL);
    myco__edits_free_results(record);
    if (record->changes != &record->single_change) myco_free(record->changes);
    myco_free(record);
}

struct myco__record *myco__log_at(const struct myco__log *log, size_t index)
{
    MYCO_ASSERT(index < log->count);
    return log->ring[(log->head + index) & (log->ring_capacity - 1)];
}

void myco__log_free(struct myco__log *log)
{
    for (size_t i = 0; i < log->count; i++) myco__record_free(myco__log_at(log, i));
    myco_free(log->ring);
    myco_free(log->epochs);
    myco_free(log->durable_marks);
    myco__receipts_free(&log->receipts);
    memset(log, 0, sizeof(*log));
}

static bool reserve_one_record(struct myco__log *log)
{
    if (log->count < log->ring_capacity) return true;
    size_t new_capacity = log->ring_capacity ? log->ring_capacity * 2 : 16;
    struct myco__record **ring = myco_try_alloc(new_capacity * sizeof(*ring));
    if (ring == NULL) return false;
    for (size_t i = 0; i < log->count; i++) ring[i] = myco__log_at(log, i);
    myco_free(log->ring);
    log->ring = ring;
    log->ring_capacity = new_capacity;
    log->head = 0;
    return true;
}

static bool reserve_durable_marks(struct myco__log *log)
{
    if (log->mark_count < log->mark_capacity) return true;
    size_t new_capacity = log->mark_capacity ? log->mark_capacity * 2 : 16;
    struct myco__durable_mark *grown_marks = myco_try_alloc(new_capacity * sizeof(*grown_marks));
    if (grown_marks == NULL) return false;
    for (size_t i = 0; i < log->mark_count; i++) {
        grown_marks[i] = log->durable_marks[(log->mark_head + i) & (log->mark_capacity - 1)];
    }
    myco_free(log->durable_marks);
    log->durable_marks = grown_marks;
    log->mark_capacity = new_capacity;
    log->mark_head = 0;
    return true;
}

static bool epochs_reserve(struct myco__log *log)
{
    if (log->epoch_count < log->epoch_capacity) return true;
    if (log->epoch_count == MYCO__EPOCHS_MAX) { /* Drops the oldest quarter. */
        MYCO_ARRAY_REMOVE(log->epochs, log->epoch_count, 0, MYCO__EPOCHS_MAX / 4);
        return true;
    }
    size_t capacity = log->epoch_capacity ? log->epoch_capacity * 2 : 4;
    struct myco__epoch_range *epochs = myco_try_realloc(log->epochs, capacity * sizeof(*epochs));
    if (epochs == NULL) return false;
    log->epochs = epochs;
    log->epoch_capacity = capacity;
    return true;
}

bool myco__log_reserve_record(struct myco__log *log)
{
    return reserve_one_record(log) && reserve_durable_marks(log) && epochs_reserve(log);
}

void myco__log_add_durable_mark(struct myco__log *log, uint64_t sequence, uint64_t offset)
{
    MYCO_ASSERT(log->mark_count < log->mark_capacity);
    size_t index = (log->mark_head + log->mark_count++) & (log->mark_capacity - 1);
    log->durable_marks[index] = (struct myco__durable_mark){sequence, offset};
}

bool myco__log_advance_durable(struct myco__log *log, uint64_t sequence)
{
    uint64_t old_durable = log->durable_offset;
    while (log->mark_count > 0 && log->durable_marks[log->mark_head].sequence <= sequence) {
        log->durable_offset = log->durable_marks[log->mark_head].offset;
        log->mark_head = (log->mark_head + 1) & (log->mark_capacity - 1);
        log->mark_count--;
    }
    return log->durable_offset > old_durable;
}

/* Adds an epoch's offset range. Fails unless the epoch and offsets exceed the previous range's. */
bool myco__log_epoch_add(struct myco__log *log, const struct myco__epoch_range *epoch)
{
    const struct myco__epoch_range *end =
        log->epoch_count ? &log->epochs[log->epoch_count - 1] : NULL;
    if (epoch->epoch == 0 || epoch->first == 0 || epoch->first > epoch->last) return false;
    if (end != NULL && (epoch->epoch <= end->epoch || epoch->first <= end->last)) return false;
    if (!epochs_reserve(log)) return false;
    log->epochs[log->epoch_count++] = *epoch;
    return true;
}

static void update_epoch_ranges(struct myco__log *log, const struct myco__record *record)
{
    if (log->epoch_count > 0 && myco__log_last_epoch(log) == record->epoch) {
        log->epochs[log->epoch_count - 1].last = record->offset;
        return;
    }
    struct myco__epoch_range epoch = {record->epoch, record->offset, record->offset};
    bool was_added = myco__log_epoch_add(log, &epoch);
    MYCO_ASSERT(was_added);
}

void myco__log_push(struct myco__log *log, struct myco__record *record, uint64_t sequence)
{
    MYCO_ASSERT(log->count < log->ring_capacity);
    MYCO_ASSERT(record->offset > log->last);
    log->ring[(log->head + log->count++) & (log->ring_capacity - 1)] = record;
    log->pending_size += myco__record_memory_bytes(record);
    if (myco__is_large_write(record)) log->large_size += myco__record_memory_bytes(record);
    log->last = record->offset;
    if (record->time_ms > log->time_ms) log->time_ms = record->time_ms;
    update_epoch_ranges(log, record);
    if (record->receipts_size > 0) /* They were validated when the record was built or decoded. */
        (void)myco__receipts_read(&log->receipts,
            myco_bytes(record->bytes + record->size - record->receipts_size, record->receipts_size),
            record->offset);
    if (sequence > 0) myco__log_add_durable_mark(log, sequence, record->offset);
}

size_t myco__log_index_after(const struct myco__log *log, uint64_t offset)
{
    size_t low = 0, high = log->count;
    if (offset >= log->last) return high;
    if (log->last - offset <= high) { /* Offsets are consecutive within an epoch. */
        size_t guess = high - (size_t)(log->last - offset);
        if (myco__log_at(log, guess)->offset == offset + 1) return guess;
    }
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (myco__log_at(log, middle)->offset > offset)
            high = middle;
        else
            low = middle + 1;
    }
    return low;
}

struct myco__record *myco__log_next_unapplied(const struct myco__log *log)
{
    return log->applied_count < log->count ? myco__log_at(log, log->applied_count) : NULL;
}

bool myco__log_is_in_multi_record_write(const struct myco__log *log)
{
    return log->large_size > 0 && myco__log_at(log, log->count - 1)->has_more;
}

void myco__log_commit(struct myco__log *log, uint64_t offset)
{
    if (offset > log->last) offset = log->last;
    if (offset <= log->commit) return;
    if (log->large_size > 0) {
        size_t end = myco__log_index_after(log, offset);
        while (end > log->applied_count && myco__log_at(log, end - 1)->has_more) end--;
        offset = end > log->applied_count ? myco__log_at(log, end - 1)->offset : log->applied;
    }
    if (offset > log->commit) log->commit = offset;
}

static void subtract_pending_size(struct myco__log *log, const struct myco__record *record)
{
    log->pending_size -= myco__record_memory_bytes(record);
    if (myco__is_large_write(record)) log->large_size -= myco__record_memory_bytes(record);
}

void myco__log_mark_applied(struct myco__log *log)
{
    struct myco__record *record = myco__log_at(log, log->applied_count);
    log->applied_count++;
    log->applied = record->offset;
    log->applied_time_ms = record->time_ms;
    subtract_pending_size(log, record);
    record->applied_cost_before = log->applied_cost;
    log->applied_size += myco__record_memory_bytes(record);
    log->applied_cost += myco__record_memory_bytes(record);
    log->applied_bytes += record->size;
}

uint64_t myco__log_size_after(const struct myco__log *log, uint64_t offset)
{
    size_t index = offset < log->applied ? myco__log_index_after(log, offset) : log->applied_count;
    if (index >= log->applied_count) return 0;
    return log->applied_cost - myco__log_at(log, index)->applied_cost_before;
}

void myco__log_truncate(struct myco__log *log, uint64_t offset)
{
    MYCO_ASSERT(offset >= log->applied);
    while (log->count > log->applied_count) {
        struct myco__record *record = myco__log_at(log, log->count - 1);
        if (record->offset <= offset) break;
        log->count--;
        subtract_pending_size(log, record);
        myco__record_free(record);
    }
    while (log->epoch_count > 0 && log->epochs[log->epoch_count - 1].first > offset) {
        log->epoch_count--;
    }
    if (log->epoch_count > 0 && log->epochs[log->epoch_count - 1].last > offset) {
        log->epochs[log->epoch_count - 1].last = offset;
    }
    while (log->mark_count > 0) {
        size_t index = (log->mark_head + log->mark_count - 1) & (log->mark_capacity - 1);
        if (log->durable_marks[index].offset <= offset) break;
        log->mark_count--;
    }
    myco__receipts_truncate(&log->receipts, offset);
    if (log->last > offset) log->last = offset;
    if (log->durable_offset > offset) log->durable_offset = offset;
}

/* Prefetches a record that will be freed soon, as it has probably left the CPU cache. */
static void prefetch_for_trim(const struct myco__log *log)
{
    if (log->applied_count <= TRIM_PREFETCH_DISTANCE) return;
    const char *record = (const char *)myco__log_at(log, TRIM_PREFETCH_DISTANCE);
    for (size_t offset = 0; offset < sizeof(struct myco__record); offset += 64)
        __builtin_prefetch(record + offset);
}

/* Frees applied records, oldest first, until `tail_size` bytes are left. Records above `keep_above`
 * (still needed by a member) are freed only while over `keep_size` bytes are left. */
void myco__log_trim(struct myco__log *log, uint64_t keep_above, size_t tail_size, size_t keep_size)
{
    while (log->applied_count > 0 && log->applied_size > tail_size) {
        struct myco__record *record = myco__log_at(log, 0);
        if (record->offset > keep_above && log->applied_size <= keep_size) return;
        log->base = record->offset;
        log->applied_size -= myco__record_memory_bytes(record);
        log->applied_count--;
        log->count--;
        log->head = (log->head + 1) & (log->ring_capacity - 1);
        myco__record_free(record);
        prefetch_for_trim(log);
    }
}

uint64_t myco__log_last_epoch(const struct myco__log *log)
{
    return log->epoch_count ? log->epochs[log->epoch_count - 1].epoch : 0;
}

uint64_t myco__log_epoch_at(const struct myco__log *log, uint64_t offset)
{
    for (size_t i = log->epoch_count; i > 0; i--) {
        const struct myco__epoch_range *epoch = &log->epochs[i - 1];
        if (epoch->first <= offset) return offset <= epoch->last ? epoch->epoch : 0;
    }
    return 0;
}
