/* Compacts stream segments in which more than half of the bytes were removed, or from which a
 * message must be erased (erasure.h). Runs on the primary.
 *
 * The primary reads the live messages of such a segment and of its small neighbours. One log record
 * then writes those messages again, and replaces the segments with a new one. Replicas treat that
 * segment like any other, so a compaction is as atomic and as durable as an append. */
#include "core/stream/delete_and_purge.h"
#include "core/stream/erasure.h"
#include "core/stream/record_builder.h"
#include "core/stream/segments.h"
#include "stream/segment_file.h"

#define CONCURRENT_COMPACTIONS_MAX 2 /* Per node. Each holds up to one segment in memory. */
#define COMPACTION_DELAY_MS        3000 /* Compaction waits this long, as a segment may soon be empty. */
/* This many half-empty segments are compacted without delay. */
#define URGENT_SPARSE_SEGMENTS_MIN 4
#define SOURCE_SEGMENTS_MAX        64
#define WRITES_PER_LOG_RECORD_MAX  60000
#define MESSAGE_READS_PER_STEP     4096

struct core_segment_compaction {
    uint64_t first, last;     /* The range of the segments that are replaced. */
    uint64_t next_offset;     /* The messages before this offset have been read. */
    struct myco_buf messages; /* For each message read: u64 offset, slice entry. */
};

/* The adjacent segments that have been chosen for one compaction so far. */
struct segment_selection {
    uint64_t first, last;
    uint64_t bytes, count, writes;
    unsigned source_segment_count;
};

/* Returns whether retention is deleting the segment from its start, so a rewrite is pointless. */
static bool is_being_trimmed(const struct core_segment *segment)
{
    const struct core_partition *partition = segment->partition;
    return partition->first >= segment->record.first &&
           segment->live_count == segment->record.last + 1 - partition->first;
}

static bool is_readable(const struct core_segment *segment)
{
    return !segment->failed_read_extent && !core_segment_is(segment, CORE_MISSING);
}

static void select_segment(struct segment_selection *selection, const struct core_segment *segment)
{
    const struct myco_segment *record = &segment->record;
    if (!selection->source_segment_count++ || record->first < selection->first)
        selection->first = record->first;
    if (record->last > selection->last) selection->last = record->last;
    selection->bytes += segment->live_bytes;
    selection->count += segment->live_count;
    selection->writes +=
        segment->live_count + 2 +
        myco_offsets_count(&segment->partition->storage.tombstones, record->first, record->last);
}

/* Selects an adjacent segment too if it is half empty, or at most twice the selection's size. This
 * merges small segments, yet rewrites each message only a logarithmic number of times. */
static bool add_neighbour(
    struct segment_selection *selection, const struct core_segment *segment, uint64_t target_size)
{
    if (!segment || !is_readable(segment) || core_segment_is(segment, CORE_UNMEASURED))
        return false;
    if (!core_segment_is(segment, CORE_SPARSE) && segment->live_bytes > 2 * selection->bytes)
        return false;
    struct segment_selection larger = *selection;
    select_segment(&larger, segment);
    if (larger.bytes > target_size || larger.count > MYCO_SEGMENT_MESSAGES_MAX ||
        larger.writes > WRITES_PER_LOG_RECORD_MAX ||
        larger.source_segment_count > SOURCE_SEGMENTS_MAX)
        return false;
    *selection = larger;
    return true;
}

static const struct core_segment *segment_before(
    const struct core_partition *partition, uint64_t offset)
{
    uint64_t previous_offset = myco_offsets_previous(&partition->storage.segments, offset - 1);
    return previous_offset ? core_segment_at(partition, previous_offset) : NULL;
}

/* Returns the next segment to compact, or NULL. Sets `*is_waiting` if one will be due later. */
static const struct core_segment *next_segment_to_compact(
    const struct core_partition *partition, bool *is_waiting)
{
    uint64_t now_ms = myco_now_ms(partition->replica->core->env);
    bool is_urgent = core_segments_count(partition, CORE_SPARSE) >= URGENT_SPARSE_SEGMENTS_MIN;
    CORE_EACH_FLAGGED_SEGMENT (segment, partition, CORE_SPARSE) {
        if (is_being_trimmed(segment) || !is_readable(segment)) continue;
        if (is_urgent || segment->sparse_since_ms + COMPACTION_DELAY_MS <= now_ms) return segment;
        *is_waiting = true;
    }
    return NULL;
}

static void begin_compaction(
    struct core_partition *partition, const struct myco_septum_options *options)
{
    struct core_streams *streams = partition->replica->core->streams;
    uint64_t target_size = core_segment_target_size(partition, options);
    struct segment_selection selection = {0};
    bool is_waiting = false;
    if (streams->storage.compactions == CONCURRENT_COMPACTIONS_MAX) return;
    const struct core_segment *segment = core_erasure_take_segment(partition);
    if (!segment || !is_readable(segment) || segment->live_count > MYCO_SEGMENT_MESSAGES_MAX)
        segment = next_segment_to_compact(partition, &is_waiting);
    if (!segment) return;
    select_segment(&selection, segment);
    while (add_neighbour(&selection, segment_before(partition, selection.first), target_size) ||
           add_neighbour(&selection, core_segment_from(partition, selection.last + 1), target_size))
        continue;
    struct core_segment_compaction *compaction = partition->storage.compaction =
        myco_alloc(sizeof *compaction);
    compaction->first = compaction->next_offset = selection.first;
    compaction->last = selection.last;
    streams->storage.compactions++;
}

void core_compaction_cancel(struct core_partition *partition)
{
    struct core_segment_compaction *compaction = partition->storage.compaction;
    if (!compaction) return;
    partition->replica->core->streams->storage.compactions--;
    partition->storage.compaction = NULL;
    myco_buf_free(&compaction->messages);
    myco_free(compaction);
}

/* Reads the next few messages for a compaction. Returns true once all of them are read. */
static bool read_messages(
    struct core_partition *partition, struct core_segment_compaction *compaction)
{
    unsigned reads_left = MESSAGE_READS_PER_STEP;
    MYCO_OFFSETS_EACH (offset, &partition->live, compaction->next_offset, compaction->last) {
        struct myco_slice bytes;
        struct myco_stream_entry entry;
        compaction->next_offset = offset;
        if (!reads_left--) {
            core_sealing_schedule(partition);
            return false;
        }
        enum core_lookup_result found = core_partition_find(partition, offset, &bytes, &entry);
        if (found == CORE_LOADING) {
            if (!is_readable(core_segment_at(partition, offset))) core_compaction_cancel(partition);
            return false;
        }
        /* Removed earlier. The oldest segment format does not record gaps. */
        if (found == CORE_NOT_FOUND) {
            core_partition_on_removed(partition, offset, offset);
            continue;
        }
        myco_buf_u64(&compaction->messages, offset);
        myco_buf_slice(&compaction->messages, bytes);
    }
    compaction->next_offset = compaction->last + 1;
    return true;
}

/* Logs the compacted segment, omitting the messages that were removed during the compaction. */
static int replace_segments(
    struct core_partition *partition, const struct core_segment_compaction *compaction)
{
    struct myco_reader in = myco_reader(compaction->messages.data, compaction->messages.size);
    struct myco_segment_builder builder = {0};
    struct myco_offsets message_offsets = {0};
    struct core_writes writes = {0};
    int rc = compaction->messages.failed ? MYCO_ENOMEM : 0;
    while (!rc && myco_read_left(&in)) {
        uint64_t offset = myco_read_u64(&in);
        struct myco_slice entry = myco_read_slice(&in);
        if (offset < partition->pending_first || !myco_offsets_has(&partition->live, offset) ||
            myco_offsets_has(&partition->pending_removals, offset))
            continue;
        if (!message_offsets.count) core_sealing_begin_segment(partition, offset, &builder);
        if (!myco_segment_add(&builder, offset, entry)) rc = MYCO_ECORRUPT;
        myco_offsets_add(&message_offsets, offset, offset, NULL);
        core_writes_put(&writes, MYCO_ENTRY_KIND, offset, entry);
    }
    if (!rc) rc = myco_segment_builder_finish(&builder);
    if (!rc) {
        core_delete_segment_keys(
            partition, compaction->first, compaction->last, builder.segment.first, &writes);
        rc = core_sealing_log_writes(partition, &writes, &builder, &message_offsets);
    }
    core_writes_free(&writes);
    myco_segment_builder_free(&builder);
    myco_offsets_free(&message_offsets);
    return rc;
}

void core_segment_compaction_run(
    struct core_partition *partition, const struct myco_septum_options *options)
{
    struct core_segment_storage *storage = &partition->storage;
    if (!storage->compaction && !storage->is_changing) begin_compaction(partition, options);
    struct core_segment_compaction *compaction = storage->compaction;
    if (!compaction || !read_messages(partition, compaction) || storage->is_changing) return;
    if (replace_segments(partition, compaction) == 0)
        MYCO_METRIC_ADD(partition->replica->core->env->metrics, STREAM_COMPACTIONS, 1);
    core_compaction_cancel(partition); /* Frees its state. A failed compaction is retried later. */
}

bool core_compaction_has_work(const struct core_partition *partition)
{
    bool is_waiting = false;
    return partition->storage.compaction || core_segments_count(partition, CORE_ERASE) ||
           next_segment_to_compact(partition, &is_waiting) || is_waiting;
}
