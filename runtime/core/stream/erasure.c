/* See erasure.h. Clients erase by default, and each erasure rewrites a whole segment. The primary
 * therefore visits the flagged segments in rounds, with a pause in which deletions accumulate. All
 * partitions of a node share one rate. */
#include "core/stream/erasure.h"

#include "core/stream/delete_and_purge.h"
#include "core/stream/record_builder.h"
#include "core/stream/segments.h"

#define ROUND_PAUSE_MS 5000
#define BYTES_PER_MS   8192

static bool has_markers(const struct myco_core *core)
{
    return myco_state_feature(core->state, MYCO_FEATURE_INTACT_COPIES);
}

void core_stream_erase_message(struct myco_core *core, uint64_t septum,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_buf request = myco_buf_message(CORE_VERB_DROP, position->offset);
    if (has_markers(core)) myco_buf_u8(&request, 1);
    core_stream_request(core, septum, position->partition, &request, timeout_ms, cb, data);
}

static void begin_round(struct core_partition *partition)
{
    struct core_erasure *erasure = &partition->storage.erasure;
    uint64_t due_ms = myco_now_ms(partition->replica->core->env) + ROUND_PAUSE_MS;
    erasure->next_offset = 0;
    if (erasure->due_ms < due_ms) erasure->due_ms = due_ms;
}

static void flag_segment(struct core_segment *segment)
{
    if (!core_segments_count(segment->partition, CORE_ERASE)) begin_round(segment->partition);
    core_segment_set_flag(segment, CORE_ERASE, true);
}

/* Returns whether the segment remains after all uncommitted writes. */
static bool is_current(const struct core_segment *segment)
{
    struct myco_table_item item;
    struct myco_segment record;
    return core_partition_item_with_uncommitted(
               segment->partition, MYCO_SEGMENT_KEY_PREFIX, segment->record.first, &item) &&
           myco_segment_read(item.value, &record, NULL) &&
           strcmp(record.name, segment->record.name) == 0;
}

int core_erasure_remove_message(
    struct core_partition *partition, const struct myco_offsets *victim, struct core_token *token)
{
    struct myco_core *core = partition->replica->core;
    uint64_t offset = myco_offsets_next(victim, 1);
    if (offset > partition->storage.pending_sealed || !core_segments_enabled(core))
        return core_partition_remove(partition, victim, token, NULL, 0);
    struct core_segment *segment = core_segment_at(partition, offset);
    if (!segment || !is_current(segment)) return MYCO_EFULL;
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_write marker = {.op = MYCO_OP_PUT,
        .key = myco_offset_key(CORE_ERASURE_KIND, segment->record.first, key),
        .value = myco_str("")};
    int rc = core_partition_remove(partition, victim, token, &marker, has_markers(core));
    if (!rc && !has_markers(core)) flag_segment(segment);
    return rc;
}

void core_erasure_load_marker(struct core_partition *partition, uint64_t offset)
{
    struct core_segment *segment = core_segment_at(partition, offset);
    struct myco_table_item item;
    if (segment &&
        core_partition_find_item(partition, CORE_ERASURE_KIND, segment->record.first, &item))
        flag_segment(segment);
}

void core_erasure_delete_markers(const struct core_partition *partition, uint64_t first,
    uint64_t last, struct core_writes *writes)
{
    struct myco_table_item item;
    MYCO_OFFSET_RUNS_EACH (run, &partition->storage.segments, first) {
        if (run.first > last) break;
        if (core_partition_item_with_uncommitted(partition, CORE_ERASURE_KIND, run.first, &item))
            core_writes_delete(writes, CORE_ERASURE_KIND, run.first);
    }
}

const struct core_segment *core_erasure_take_segment(struct core_partition *partition)
{
    struct myco_core *core = partition->replica->core;
    struct core_erasure *erasure = &partition->storage.erasure;
    uint64_t now_ms = myco_now_ms(core->env), *paid_at_ms = &core->streams->storage.erasure_paid_ms;
    if (!core_segments_count(partition, CORE_ERASE) || now_ms < erasure->due_ms) return NULL;
    const struct core_segment *segment =
        core_segment_next_flagged(partition, CORE_ERASE, erasure->next_offset);
    if (!segment) {
        begin_round(partition);
        return NULL;
    }
    if (*paid_at_ms < now_ms) *paid_at_ms = now_ms;
    erasure->due_ms = *paid_at_ms += segment->live_bytes / BYTES_PER_MS;
    erasure->next_offset = segment->record.last + 1;
    return segment;
}
