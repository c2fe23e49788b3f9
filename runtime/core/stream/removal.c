/* Writes removals to a partition's log, and applies the committed ones: see removal.h. */
#include "core/stream/removal.h"

#include "core/shards/replicas.h"
#include "core/stream/deadlines.h"
#include "core/stream/indexing.h"
#include "core/stream/removed_ids.h"

#define STEP_SEGMENTS 16u /* The record of each can take 32 KiB. */

/* The writes of one record. Their keys and values follow each other in `bytes`, which can move, so
 * the pointers are set at the end. */
struct record {
    struct myco_write *writes;
    size_t count;
    struct myco_buf bytes;
};

/* The key and the value are what `bytes` has gained since `begin`. */
static void add_write(struct record *record, enum myco_op op, size_t begin, size_t key_size)
{
    record->writes[record->count++] = (struct myco_write){
        .op = op, .key.size = key_size, .value.size = record->bytes.size - begin - key_size};
}

static void delete_message(struct record *record, uint64_t offset)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    size_t begin = record->bytes.size;
    myco_entry_key(offset, key);
    myco_buf_bytes(&record->bytes, key, sizeof key);
    add_write(record, MYCO_OP_DEL, begin, sizeof key);
}

static void put_segment(struct record *record, const struct myco_segment *segment)
{
    uint8_t key[MYCO_SEGMENT_KEY_SIZE];
    size_t begin = record->bytes.size;
    myco_segment_key(segment->first, key);
    myco_buf_bytes(&record->bytes, key, sizeof key);
    myco_segment_write(segment, &record->bytes);
    add_write(record, MYCO_OP_PUT, begin, sizeof key);
}

/* The end of a partition is rebuilt from its keys after a restart or a move. So the record that
 * deletes the newest message also stores its offset, which must never be assigned again. */
static void put_end(struct record *record, uint64_t offset)
{
    size_t begin = record->bytes.size;
    myco_buf_bytes(&record->bytes, CORE_END_KEY, strlen(CORE_END_KEY));
    myco_buf_u64(&record->bytes, offset);
    add_write(record, MYCO_OP_PUT, begin, strlen(CORE_END_KEY));
}

static int encode(
    const struct core_part *part, const struct myco_offsets *victims, struct record *record)
{
    MYCO_OFFSETS_EACH (at, victims, 1, UINT64_MAX) {
        struct myco_segment segment;
        if (!core_tier_latest(part, at, &segment)) {
            delete_message(record, at);
            continue;
        }
        MYCO_OFFSETS_EACH (gone, victims, at, segment.last) myco_segment_add_gone(&segment, gone);
        bool fits =
            segment.gone_count <= MYCO_SEGMENT_GONE_MAX || core_part_has_index_feature(part);
        put_segment(record, &segment);
        myco_segment_free(&segment);
        if (!fits) return MYCO_ETOOBIG;
        at = segment.last;
    }
    if (myco_offsets_has(victims, part->next - 1)) put_end(record, part->next - 1);
    return record->bytes.failed ? MYCO_ENOMEM : 0;
}

static void set_pointers(struct record *record, size_t first)
{
    const uint8_t *at = record->bytes.data;
    for (size_t i = first; i < record->count; i++) {
        struct myco_write *write = &record->writes[i];
        write->key.data = at;
        write->value.data = at + write->key.size;
        at += write->key.size + write->value.size;
    }
}

int core_part_remove(struct core_part *part, const struct myco_offsets *victims,
    struct core_token *token, const struct myco_write *writes, size_t count)
{
    if (!victims->count) return core_part_give(part, token, writes, count);
    struct record record = {
        .writes = myco_try_alloc((count + victims->count + 1) * sizeof *writes), .count = count};
    int rc = record.writes ? encode(part, victims, &record) : MYCO_ENOMEM;
    if (!rc) rc = core_removed_ids_save(part, victims, 1, UINT64_MAX);
    if (rc) {
        core_reply_free(token->reply);
    } else {
        if (count) memcpy(record.writes, writes, count * sizeof *writes);
        set_pointers(&record, count);
        rc = core_part_give(part, token, record.writes, record.count);
    }
    myco_buf_free(&record.bytes);
    myco_free(record.writes);
    if (rc) return rc;
    MYCO_RUNS_EACH (run, victims, 1) myco_offsets_add(&part->removing, run.first, run.last, NULL);
    return 0;
}

void core_removal_add(const struct core_part *part, struct myco_offsets *victims, uint64_t offset)
{
    if (offset >= part->dropping && !myco_offsets_has(&part->removing, offset))
        myco_offsets_add(victims, offset, offset, NULL);
}

uint64_t core_removal_reach(const struct core_part *part, uint64_t first)
{
    const struct myco_segment *segment = core_tier_segment(part, first);
    size_t following = segment ? part->segment_count - (size_t)(segment - part->segments) : 0;
    return following > STEP_SEGMENTS ? segment[STEP_SEGMENTS - 1].last : part->last;
}

void core_part_removed(struct core_part *part, uint64_t first, uint64_t last)
{
    MYCO_LIST_EACH (item, &part->groups) {
        struct core_group *group = MYCO_CONTAINER(item, struct core_group, link);
        if (last < part->dropping || last < part->evicting) {
            uint64_t missed = myco_group_unsettled(group->machine, &part->live, first, last);
            group->missed += missed;
            group->unreported += missed;
        }
        myco_group_removed(group->machine, first, last);
    }
    core_deadlines_removed(part, first, last);
    myco_offsets_remove(&part->live, first, last);
    myco_offsets_remove(&part->removing, first, last);
    if (part->index.subjects) myco_subject_index_remove(part->index.subjects, first, last);
    part->first = part->live.count ? myco_offsets_next(&part->live, 1) : part->last + 1;
    core_asked_due(part);
}
