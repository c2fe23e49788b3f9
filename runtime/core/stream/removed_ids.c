/* Stores the IDs of removed stream messages, so that duplicates are still detected. */
#include "core/stream/removed_ids.h"

#include "core/stream/record_builder.h"
#include "core/stream/stream_internal.h"
#include "platform/bytes.h"

#define IDS_PER_BLOCK     512u
#define RECORD_WRITES_MAX 128u
#define RECORD_BYTES_MAX  (64u * 1024)
#define PRUNE_RECORDS_MAX 32u /* The most log records of expired-ID deletions per tick. */

/* The IDs that share one table entry, in ascending order of offset. */
struct removed_id_block {
    uint64_t offsets[IDS_PER_BLOCK], hashes[IDS_PER_BLOCK];
    uint64_t time_ms;
    uint32_t id_count;
};

struct removed_id_log_record {
    struct core_writes writes;
    size_t write_count, value_bytes; /* Of the new blocks, without the deletions. */
    uint64_t first_offset;           /* The lowest message offset among the IDs that it writes. */
};

uint32_t core_removed_id_load(struct core_partition *partition, uint64_t offset)
{
    struct myco_table_item item;
    if (!myco_offsets_has(&partition->removed_ids.offsets, offset) ||
        !core_partition_find_item(partition, CORE_REMOVED_ID_KEY_PREFIX, offset, &item))
        return 0;
    struct myco_reader in = myco_reader(item.value.data, item.value.size);
    struct core_message_id id = {
        .offset = offset, .seen_at_ms = myco_elapsed_ms(partition->replica->core->env)};
    uint32_t id_count = 0;
    id.hash = myco_read_u64(&in);
    id.time_ms = myco_read_u64(&in);
    for (; !in.failed; id_count++) {
        core_ids_restore(&partition->ids, &id);
        uint8_t distance = myco_read_u8(&in);
        if (distance >= id.offset) in.failed = true;
        id.offset -= distance;
        id.hash = myco_read_u64(&in);
    }
    return id_count;
}

void core_removed_ids_on_stored(
    struct core_partition *partition, struct myco_slice key, bool exists)
{
    struct core_removed_ids *ids = &partition->removed_ids;
    uint64_t offset = myco_offset_from_key(CORE_REMOVED_ID_KEY_PREFIX, key);
    if (!offset) return;
    if (exists) {
        myco_offsets_add(&ids->offsets, offset, offset, NULL);
        if (offset <= ids->pruned_offset) ids->pruned_offset = offset - 1;
    } else {
        myco_offsets_remove(&ids->offsets, offset, offset);
    }
}

/* Returns the offset of the first stored block of IDs after `after` if it has expired, else 0. */
static uint64_t next_expired_block(const struct core_partition *partition, uint64_t after)
{
    uint64_t offset = myco_offsets_next(&partition->removed_ids.offsets, after + 1);
    return offset <= partition->ids.floor || !partition->ids.count_bound ? offset : 0;
}

/* Fills the rest of the record with deletions of expired IDs, logs it and empties it. New IDs take
 * at most half of a record, so deletions keep up however fast IDs arrive. */
static int log_removed_ids(struct core_partition *partition, struct removed_id_log_record *record)
{
    struct core_removed_ids *ids = &partition->removed_ids;
    uint64_t pruned_offset = ids->pruned_offset;
    for (uint64_t count = record->write_count, offset;
         count < RECORD_WRITES_MAX && (offset = next_expired_block(partition, pruned_offset));
         count++) {
        core_writes_delete(&record->writes, CORE_REMOVED_ID_KEY_PREFIX, offset);
        pruned_offset = offset;
    }
    int rc = core_writes_append_to_log(&record->writes, partition, NULL);
    if (!rc)
        ids->pruned_offset = pruned_offset;
    else if (record->write_count)
        myco_offsets_remove(&ids->logged_offsets, record->first_offset, UINT64_MAX);
    record->write_count = record->value_bytes = 0;
    return rc;
}

/* Adds a write of a block of message IDs to the log record. It never overwrites an entry from an
 * earlier primary, because that entry may hold other IDs too. */
static int add_id_block(struct core_partition *partition, struct removed_id_log_record *record,
    struct removed_id_block *block)
{
    uint8_t value[16 + 9 * (IDS_PER_BLOCK - 1)], *end = value;
    uint32_t id_count = block->id_count;
    struct myco_table_item item;
    block->id_count = 0;
    while (id_count && core_partition_item_with_uncommitted(partition, CORE_REMOVED_ID_KEY_PREFIX,
                           block->offsets[id_count - 1], &item))
        id_count--;
    if (!id_count) return 0;
    end = myco_store_le(end, block->hashes[id_count - 1], 8);
    end = myco_store_le(end, block->time_ms, 8);
    for (uint32_t i = id_count - 1; i > 0; i--) {
        *end++ = (uint8_t)(block->offsets[i] - block->offsets[i - 1]);
        end = myco_store_le(end, block->hashes[i - 1], 8);
    }
    if (!record->write_count) record->first_offset = block->offsets[0];
    core_writes_put(&record->writes, CORE_REMOVED_ID_KEY_PREFIX, block->offsets[id_count - 1],
        myco_bytes(value, (size_t)(end - value)));
    record->value_bytes += (size_t)(end - value);
    bool is_full =
        ++record->write_count == RECORD_WRITES_MAX / 2 || record->value_bytes >= RECORD_BYTES_MAX;
    return is_full ? log_removed_ids(partition, record) : 0;
}

/* Gets the message's ID, if it is still needed for deduplication and not yet logged separately. */
static bool find_unsaved_id(
    const struct core_partition *partition, uint64_t offset, struct core_message_id *id)
{
    struct myco_stream_entry entry;
    if (myco_offsets_has(&partition->removed_ids.logged_offsets, offset) ||
        !core_partition_find_latest_message(partition, offset, &entry) || !entry.id.size)
        return false;
    *id =
        (struct core_message_id){myco_hash(entry.id.data, entry.id.size), offset, entry.time_ms, 0};
    return core_ids_has(&partition->ids, id);
}

int core_removed_ids_save(struct core_partition *partition, const struct myco_offsets *victims,
    uint64_t first, uint64_t last)
{
    if (!partition->ids.count_bound || !core_partition_has_index_feature(partition)) return 0;
    uint32_t block_ids =
        myco_state_feature(partition->replica->core->state, MYCO_FEATURE_LARGE_DATA) ? IDS_PER_BLOCK
                                                                                     : 1;
    struct removed_id_log_record record = {0};
    struct removed_id_block block;
    struct core_message_id id;
    block.id_count = 0;
    if (partition->removed_ids.epoch != partition->epoch)
        myco_offsets_free(&partition->removed_ids.logged_offsets);
    partition->removed_ids.epoch = partition->epoch;
    if (first <= partition->ids.floor) first = partition->ids.floor + 1;
    if (last > partition->ids.last) last = partition->ids.last;
    MYCO_OFFSETS_EACH (offset, victims, first, last) {
        if (!find_unsaved_id(partition, offset, &id)) continue;
        bool fits = !block.id_count || (block.id_count < block_ids &&
                                           offset - block.offsets[block.id_count - 1] <= UINT8_MAX);
        int rc = fits ? 0 : add_id_block(partition, &record, &block);
        if (rc) return rc;
        block.offsets[block.id_count] = offset;
        block.hashes[block.id_count++] = id.hash;
        block.time_ms = id.time_ms;
        myco_offsets_add(&partition->removed_ids.logged_offsets, offset, offset, NULL);
    }
    int rc = add_id_block(partition, &record, &block);
    return rc || !record.write_count ? rc : log_removed_ids(partition, &record);
}

bool core_removed_ids_have_work(const struct core_partition *partition)
{
    return next_expired_block(partition, partition->removed_ids.pruned_offset) != 0;
}

void core_removed_ids_prune(struct core_partition *partition)
{
    struct removed_id_log_record record = {0};
    myco_offsets_remove(&partition->removed_ids.logged_offsets, 1, partition->ids.floor);
    for (unsigned i = 0; i < PRUNE_RECORDS_MAX && core_removed_ids_have_work(partition); i++)
        if (log_removed_ids(partition, &record)) return; /* The next tick tries again. */
}
