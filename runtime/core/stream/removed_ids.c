/* See removed_ids.h. A stored ID is the u64 hash of the ID, and the u64 time of its message. */
#include "core/stream/removed_ids.h"

#include "core/shards/replicas.h"

#define RECORD_WRITES 128u
#define PRUNE_RECORDS 32u /* In one tick. */

struct record {
    struct myco_write writes[RECORD_WRITES];
    uint8_t keys[RECORD_WRITES][MYCO_ENTRY_KEY_SIZE], values[RECORD_WRITES / 2][16];
    size_t count;
};

static struct myco_slice key_of(uint64_t offset, uint8_t key[MYCO_ENTRY_KEY_SIZE])
{
    return myco_offset_key(CORE_REMOVED_ID_KIND, offset, key);
}

static bool read_id(const struct core_part *part, uint64_t offset, struct core_id *id)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    struct myco_table_item item;
    if (!myco_table_find(myco_hypha_table(part->copy->hypha), key_of(offset, key), &item))
        return false;
    struct myco_reader in = myco_reader(item.value.data, item.value.size);
    id->offset = offset;
    id->hash = myco_read_u64(&in);
    id->time_ms = myco_read_u64(&in);
    return !in.bad;
}

void core_removed_id_load(struct core_part *part, uint64_t offset)
{
    struct core_id id = {.seen_ms = myco_now_ms(part->copy->core->env)};
    if (read_id(part, offset, &id)) core_ids_restore(&part->ids, &id);
}

void core_removed_id_stored(struct core_part *part, struct myco_slice key, size_t bytes)
{
    struct core_removed_ids *ids = &part->removed_ids;
    uint64_t offset = myco_key_offset(CORE_REMOVED_ID_KIND, key);
    if (!offset) return;
    ids->bytes -= (uintptr_t)myco_offsets_value(&ids->offsets, offset);
    ids->bytes += bytes;
    if (bytes) {
        myco_offsets_add(&ids->offsets, offset, offset, (void *)(uintptr_t)bytes);
        if (offset <= ids->pruned) ids->pruned = offset - 1;
    } else {
        myco_offsets_remove(&ids->offsets, offset, offset);
    }
}

/* Returns the next stored offset if its ID is forgotten, and otherwise 0. */
static uint64_t next_forgotten(const struct core_part *part, uint64_t after)
{
    struct core_id id;
    uint64_t at = myco_offsets_next(&part->removed_ids.offsets, after + 1);
    return at && read_id(part, at, &id) && core_ids_has(&part->ids, &id) ? 0 : at;
}

/* Fills the record with deletions, and logs it. New IDs take at most half of a record, so the
 * deletions keep up with them at any rate. */
static int flush(struct core_part *part, struct record *record)
{
    struct core_token nobody = {0};
    uint64_t before = part->removed_ids.pruned, pruned = before;
    size_t count = record->count;
    for (uint64_t at; count < RECORD_WRITES && (at = next_forgotten(part, pruned)); count++) {
        record->writes[count] =
            (struct myco_write){.op = MYCO_OP_DEL, .key = key_of(at, record->keys[count])};
        pruned = at;
    }
    record->count = 0;
    part->removed_ids.pruned = pruned;
    int rc = count ? core_part_give(part, &nobody, record->writes, count) : 0;
    if (rc) part->removed_ids.pruned = before;
    return rc;
}

/* Adds the message's ID, if it is within the window and not yet in the log. */
static void add_id(const struct core_part *part, struct record *record, uint64_t offset)
{
    struct myco_entry entry;
    struct myco_table_item item;
    if (!core_part_latest(part, offset, &entry) || !entry.id.size) return;
    struct core_id id = {.hash = myco_hash(entry.id.data, entry.id.size), .offset = offset};
    struct myco_slice key = key_of(offset, record->keys[record->count]);
    if (!core_ids_has(&part->ids, &id) || myco_hypha_latest(part->copy->hypha, key, &item)) return;
    uint8_t *value = record->values[record->count];
    for (int i = 0; i < 8; i++) {
        value[i] = (uint8_t)(id.hash >> 8 * i);
        value[8 + i] = (uint8_t)(entry.time_ms >> 8 * i);
    }
    record->writes[record->count++] = (struct myco_write){
        .op = MYCO_OP_PUT, .key = key, .value = myco_bytes(value, sizeof *record->values)};
}

int core_removed_ids_save(
    struct core_part *part, const struct myco_offsets *victims, uint64_t first, uint64_t last)
{
    if (!part->ids.count || !core_part_has_index_feature(part)) return 0;
    struct record record;
    record.count = 0;
    MYCO_OFFSETS_EACH (at, victims, first, last) {
        add_id(part, &record, at);
        int rc = record.count == RECORD_WRITES / 2 ? flush(part, &record) : 0;
        if (rc) return rc;
    }
    return record.count ? flush(part, &record) : 0;
}

bool core_removed_ids_have_work(const struct core_part *part)
{
    return next_forgotten(part, part->removed_ids.pruned) != 0;
}

void core_removed_ids_prune(struct core_part *part)
{
    struct record record;
    record.count = 0;
    for (unsigned i = 0; i < PRUNE_RECORDS && core_removed_ids_have_work(part); i++)
        if (flush(part, &record)) return; /* The next tick tries again. */
}
