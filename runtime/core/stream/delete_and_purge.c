/* Writes message removals to a partition's log, and applies the committed ones (see
 * delete_and_purge.h). A tombstone entry marks the removed messages among 256 offsets. Its key is
 * the first offset. Its value is a bitmap, followed by the u8 index of each bit that this write has
 * newly set. */
#include "core/stream/delete_and_purge.h"

#include "core/stream/erasure.h"
#include "core/stream/message_ttl.h"
#include "core/stream/record_builder.h"
#include "core/stream/removed_ids.h"
#include "core/stream/segments.h"
#include "stream/subject_index.h"

#define OFFSETS_PER_TOMBSTONE 256u
#define TOMBSTONE_BITMAP_SIZE (OFFSETS_PER_TOMBSTONE / 8)
/* Each removal handles at most this many old-format segment records (up to 32 KiB each). */
#define LEGACY_RECORDS_PER_REMOVAL_MAX 16u

static uint64_t tombstone_start(uint64_t offset)
{
    return (offset - 1) / OFFSETS_PER_TOMBSTONE * OFFSETS_PER_TOMBSTONE + 1;
}

/* Adds a write that marks `victims` in the bitmap containing `offset`. Returns its last offset. */
static uint64_t put_removal_bitmap(const struct core_partition *partition,
    const struct myco_offsets *victims, uint64_t offset, struct core_writes *writes)
{
    uint8_t value[TOMBSTONE_BITMAP_SIZE + OFFSETS_PER_TOMBSTONE] = {0};
    uint64_t span_start = tombstone_start(offset), last = span_start + OFFSETS_PER_TOMBSTONE - 1;
    struct myco_table_item item;
    size_t value_size = TOMBSTONE_BITMAP_SIZE;
    if (last > partition->storage.pending_sealed) last = partition->storage.pending_sealed;
    if (core_partition_item_with_uncommitted(partition, CORE_TOMBSTONE_KIND, span_start, &item) &&
        item.value.size >= TOMBSTONE_BITMAP_SIZE)
        memcpy(value, item.value.data, TOMBSTONE_BITMAP_SIZE);
    MYCO_OFFSETS_EACH (victim, victims, offset, last) {
        uint8_t bit = value[value_size++] = (uint8_t)(victim - span_start);
        value[bit / 8] |= (uint8_t)(1u << bit % 8);
    }
    core_writes_put(writes, CORE_TOMBSTONE_KIND, span_start, myco_bytes(value, value_size));
    return last;
}

void core_tombstone_on_commit(
    struct core_partition *partition, uint64_t first, struct myco_slice value)
{
    const uint8_t *bits = value.data;
    if (!first) return;
    if (value.size)
        myco_offsets_add(&partition->storage.tombstones, first, first, NULL);
    else
        myco_offsets_remove(&partition->storage.tombstones, first, first);
    for (size_t i = TOMBSTONE_BITMAP_SIZE, begin = i; i < value.size; i++) {
        if (i + 1 < value.size && bits[i + 1] == bits[i] + 1) continue;
        core_partition_on_removed(partition, first + bits[begin], first + bits[i]);
        core_erasure_load_marker(partition, first + bits[begin]);
        begin = i + 1;
    }
}

void core_tombstones_apply(struct core_partition *partition, const struct myco_offsets *members)
{
    MYCO_OFFSETS_EACH (offset, members, 1, UINT64_MAX) {
        struct myco_table_item item;
        uint64_t first = tombstone_start(offset);
        offset = first + OFFSETS_PER_TOMBSTONE - 1;
        if (!core_partition_find_item(partition, CORE_TOMBSTONE_KIND, first, &item) ||
            item.value.size < TOMBSTONE_BITMAP_SIZE)
            continue;
        const uint8_t *bitmap = item.value.data;
        for (unsigned bit = 0, begin = 0; bit <= OFFSETS_PER_TOMBSTONE; bit++) {
            if (bit < OFFSETS_PER_TOMBSTONE && bitmap[bit / 8] >> bit % 8 & 1) continue;
            if (begin < bit)
                core_storage_remove_messages(partition, first + begin, first + bit - 1);
            begin = bit + 1;
        }
    }
}

/* Deletes the bitmaps of removed messages in the range, unless other segments share them. */
void core_tombstones_delete(const struct core_partition *partition, uint64_t first, uint64_t last,
    struct core_writes *writes)
{
    const struct myco_offsets *segments = &partition->storage.segments;
    struct myco_offsets tombstone_starts = {0};
    uint64_t first_span_start = tombstone_start(first), high = tombstone_start(last);
    MYCO_OFFSETS_EACH (offset, &partition->storage.tombstones, first_span_start, high)
        myco_offsets_add(&tombstone_starts, offset, offset, NULL);
    MYCO_OFFSETS_EACH (offset, &partition->pending_removals, first, last) {
        myco_offsets_add(&tombstone_starts, tombstone_start(offset), tombstone_start(offset), NULL);
        offset = tombstone_start(offset) + OFFSETS_PER_TOMBSTONE - 1;
    }
    if (myco_offsets_count(segments, first_span_start, first - 1))
        myco_offsets_remove(&tombstone_starts, first_span_start, first_span_start);
    if (myco_offsets_count(segments, last + 1, high + OFFSETS_PER_TOMBSTONE - 1))
        myco_offsets_remove(&tombstone_starts, high, high);
    MYCO_OFFSETS_EACH (offset, &tombstone_starts, 1, UINT64_MAX)
        core_writes_delete(writes, CORE_TOMBSTONE_KIND, offset);
    myco_offsets_free(&tombstone_starts);
    core_erasure_delete_markers(partition, first, last, writes);
}

/* Stores removals in the segment's own record, until the cluster feature `large_data` is active. */
static int put_legacy_record(const struct core_partition *partition,
    const struct myco_offsets *victims, uint64_t first, struct core_writes *writes)
{
    struct myco_table_item item;
    struct myco_segment record;
    struct myco_offsets message_offsets = {0};
    struct myco_buf encoded = {0};
    int rc = MYCO_EFULL; /* Returned if the segment is missing, as it is being dropped. */
    if (core_partition_item_with_uncommitted(partition, MYCO_SEGMENT_KEY_PREFIX, first, &item) &&
        myco_segment_read(item.value, &record, &message_offsets)) {
        MYCO_OFFSETS_EACH (offset, victims, first, record.last)
            myco_offsets_remove(&message_offsets, offset, offset);
        myco_segment_write(&record, &message_offsets, &encoded);
        core_writes_put(writes, MYCO_SEGMENT_KEY_PREFIX, first, myco_buf_unchecked_slice(&encoded));
        bool fits = record.initial_count - message_offsets.count <= MYCO_SEGMENT_REMOVED_MAX ||
                    core_partition_has_index_feature(partition);
        rc = encoded.failed ? MYCO_ENOMEM : fits ? 0 : MYCO_ETOOBIG;
    }
    myco_buf_free(&encoded);
    myco_offsets_free(&message_offsets);
    return rc;
}

static int encode_removal(const struct core_partition *partition,
    const struct myco_offsets *victims, struct core_writes *writes)
{
    MYCO_OFFSETS_EACH (offset, victims, 1, UINT64_MAX) {
        const struct core_segment *segment;
        if (offset <= partition->storage.pending_sealed &&
            core_segments_enabled(partition->replica->core)) {
            offset = put_removal_bitmap(partition, victims, offset, writes);
        } else if ((segment = core_segment_at(partition, offset))) {
            int rc = put_legacy_record(partition, victims, segment->record.first, writes);
            if (rc) return rc;
            offset = segment->record.last;
        } else {
            core_writes_delete(writes, MYCO_ENTRY_KIND, offset);
        }
    }
    /* A restart or a move derives the partition's end from its keys. Deleting the newest message
     * must therefore store its offset, or that offset would be assigned again. */
    if (myco_offsets_has(victims, partition->next - 1))
        core_writes_put_number(writes, CORE_END_OFFSET_KEY, partition->next - 1);
    return 0;
}

int core_partition_remove(struct core_partition *partition, const struct myco_offsets *victims,
    struct core_token *token, const struct myco_write *writes, size_t count)
{
    if (!victims->count) return core_partition_write(partition, token, writes, count);
    struct core_writes record_writes = {0};
    core_writes_add_refs(&record_writes, writes, count);
    int rc = encode_removal(partition, victims, &record_writes);
    if (!rc)
        rc = core_removed_ids_save(
            partition, victims, partition->storage.pending_sealed + 1, UINT64_MAX);
    if (!rc)
        rc = core_writes_append_to_log(&record_writes, partition, token);
    else if (token)
        core_reply_free(token->reply);
    core_writes_free(&record_writes);
    if (rc) return rc;
    MYCO_OFFSET_RUNS_EACH (run, victims, 1)
        myco_offsets_add(&partition->pending_removals, run.first, run.last, NULL);
    return 0;
}

void core_removal_add_message(
    const struct core_partition *partition, struct myco_offsets *victims, uint64_t offset)
{
    if (offset >= partition->pending_first &&
        !myco_offsets_has(&partition->pending_removals, offset))
        myco_offsets_add(victims, offset, offset, NULL);
}

uint64_t core_last_removable_offset(const struct core_partition *partition, uint64_t first)
{
    unsigned record_count = 0;
    if (first > partition->storage.sealed_offset || core_segments_enabled(partition->replica->core))
        return partition->last;
    MYCO_OFFSET_RUNS_EACH (run, &partition->storage.segments, first)
        if (++record_count == LEGACY_RECORDS_PER_REMOVAL_MAX) return run.last;
    return partition->last;
}

void core_partition_on_removed(struct core_partition *partition, uint64_t first, uint64_t last)
{
    MYCO_LIST_EACH_OF (struct core_group, group, &partition->groups, link)
        core_group_on_removed(
            group, first, last, last < partition->pending_first || last < partition->evicted_first);
    core_deadlines_on_removed(partition, first, last);
    core_storage_remove_messages(partition, first, last);
    myco_offsets_remove(&partition->pending_removals, first, last);
    if (partition->index.subjects)
        myco_subject_index_remove(partition->index.subjects, first, last);
    partition->first =
        partition->live.count ? myco_offsets_next(&partition->live, 1) : partition->last + 1;
    core_partition_schedule_pending_work(partition);
}
