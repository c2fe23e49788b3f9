/* See deduplication.h. The hashes are divided among several tables, so that rebuilding one does not
 * stall the event loop. A forgotten ID keeps its cell until its table is rebuilt. */
#include "core/stream/deduplication.h"

#include "base/hash.h"
#include "base/mem.h"

#define ID_TABLE_COUNT       64u
#define TABLE_CELLS_MIN      4u
#define EXPIRY_GROUP_SPAN_MS 50u /* Message IDs are expired in groups that span this time. */
#define PERIOD_CAPACITY_MIN  8u

struct id_slot {
    uint64_t hash;
    uint64_t offset : 63, is_committed : 1; /* The offset of a free cell is 0. */
};

/* A hash table of message IDs. It uses linear probing, and always has a free cell. */
struct core_id_table {
    struct id_slot *cells;
    uint32_t size, used;
};

/* Message IDs that expire together: those after the previous period, up to the offset `last`. */
struct core_dedupe_expiry_period {
    uint64_t last, count;
    uint64_t time_ms, seen_ms; /* The times of the period's newest ID. */
};

/* Returns the cell that has the hash, or the free cell where it belongs. */
static struct id_slot *find_id_slot(const struct core_id_table *table, uint64_t hash)
{
    uint32_t index = (uint32_t)((hash >> 32) * table->size >> 32);
    while (table->cells[index].offset && table->cells[index].hash != hash)
        index = index + 1 < table->size ? index + 1 : 0;
    return &table->cells[index];
}

/* Drops the IDs whose offset is at most `floor`, and resizes the table to be 60 % full. */
static void rebuild_table(struct core_id_table *table, uint64_t floor)
{
    struct core_id_table old = *table;
    table->used = 0;
    for (uint32_t i = 0; i < old.size; i++) table->used += old.cells[i].offset > floor;
    table->size = table->used + table->used / 3 * 2 + TABLE_CELLS_MIN;
    table->cells = myco_alloc(table->size * sizeof *table->cells);
    for (uint32_t i = 0; i < old.size; i++)
        if (old.cells[i].offset > floor) *find_id_slot(table, old.cells[i].hash) = old.cells[i];
    myco_free(old.cells);
}

/* Finds a message ID by its hash. Returns NULL if it is unknown or has expired. */
static struct id_slot *lookup_id_slot(const struct core_ids *ids, uint64_t hash)
{
    if (!ids->hash_tables || !ids->hash_tables[hash % ID_TABLE_COUNT].size) return NULL;
    struct id_slot *cell = find_id_slot(&ids->hash_tables[hash % ID_TABLE_COUNT], hash);
    return cell->offset > ids->floor ? cell : NULL;
}

static void put_dedup_id(struct core_ids *ids, const struct core_message_id *id, bool is_committed)
{
    if (!ids->hash_tables) ids->hash_tables = myco_alloc(ID_TABLE_COUNT * sizeof *ids->hash_tables);
    struct core_id_table *table = &ids->hash_tables[id->hash % ID_TABLE_COUNT];
    if (table->used + 1 >= table->size - table->size / 5) rebuild_table(table, ids->floor);
    struct id_slot *cell = find_id_slot(table, id->hash);
    table->used += !cell->offset;
    *cell = (struct id_slot){id->hash, id->offset, is_committed};
}

static struct core_dedupe_expiry_period *expiry_group_at(const struct core_ids *ids, uint32_t index)
{
    return &ids->expiry_groups[(ids->period_head + index) & (ids->period_capacity - 1)];
}

static void resize_periods(struct core_ids *ids, uint32_t capacity)
{
    struct core_dedupe_expiry_period *periods = myco_alloc(capacity * sizeof *periods);
    for (uint32_t i = 0; i < ids->period_count; i++) periods[i] = *expiry_group_at(ids, i);
    myco_free(ids->expiry_groups);
    ids->expiry_groups = periods;
    ids->period_capacity = capacity;
    ids->period_head = 0;
}

/* Postpones the expiry of all message IDs from `offset` on to the newest period. They could
 * otherwise expire early, as a failover can reuse offsets, and IDs are restored out of order. */
static void postpone_expiry_from_offset(struct core_ids *ids, uint64_t offset)
{
    for (uint32_t i = ids->period_count; i && expiry_group_at(ids, i - 1)->last >= offset; i--)
        expiry_group_at(ids, i - 1)->last = offset - 1;
    if (ids->floor >= offset) ids->floor = offset - 1;
}

static void schedule_expiry(struct core_ids *ids, const struct core_message_id *id)
{
    postpone_expiry_from_offset(ids, id->offset);
    if (!ids->period_count ||
        id->time_ms / EXPIRY_GROUP_SPAN_MS !=
            expiry_group_at(ids, ids->period_count - 1)->time_ms / EXPIRY_GROUP_SPAN_MS) {
        if (ids->period_count == ids->period_capacity)
            resize_periods(ids, ids->period_count ? ids->period_count * 2 : PERIOD_CAPACITY_MIN);
        *expiry_group_at(ids, ids->period_count++) = (struct core_dedupe_expiry_period){0};
    }
    struct core_dedupe_expiry_period *period = expiry_group_at(ids, ids->period_count - 1);
    if (id->offset > ids->last) ids->last = id->offset;
    if (id->time_ms > period->time_ms) period->time_ms = id->time_ms;
    period->seen_ms = id->seen_at_ms;
    period->last = ids->last;
    period->count++;
    ids->count_bound++;
}

void core_ids_free(struct core_ids *ids)
{
    for (unsigned i = 0; ids->hash_tables && i < ID_TABLE_COUNT; i++)
        myco_free(ids->hash_tables[i].cells);
    myco_free(ids->hash_tables);
    myco_free(ids->expiry_groups);
    *ids = (struct core_ids){0};
}

void core_ids_add(
    struct core_ids *ids, struct myco_slice id, uint64_t offset, uint64_t time_ms, uint64_t seen_ms)
{
    if (!id.size) return;
    struct core_message_id added = {myco_hash(id.data, id.size), offset, time_ms, seen_ms};
    if (core_ids_has(ids, &added)) return;
    schedule_expiry(ids, &added);
    put_dedup_id(ids, &added, false);
}

void core_ids_restore(struct core_ids *ids, const struct core_message_id *id)
{
    const struct id_slot *slot = lookup_id_slot(ids, id->hash);
    if (slot && slot->offset >= id->offset) return;
    schedule_expiry(ids, id);
    put_dedup_id(ids, id, true);
}

bool core_ids_has(const struct core_ids *ids, const struct core_message_id *id)
{
    const struct id_slot *cell = lookup_id_slot(ids, id->hash);
    return cell && cell->offset == id->offset;
}

uint64_t core_ids_find(const struct core_ids *ids, struct myco_slice id)
{
    const struct id_slot *cell = lookup_id_slot(ids, myco_hash(id.data, id.size));
    return cell ? cell->offset : 0;
}

void core_ids_commit(struct core_ids *ids, struct myco_slice id, uint64_t offset)
{
    struct id_slot *slot = id.size ? lookup_id_slot(ids, myco_hash(id.data, id.size)) : NULL;
    if (slot && slot->offset == offset) slot->is_committed = true;
}

bool core_ids_is_committed(const struct core_ids *ids, struct myco_slice id)
{
    const struct id_slot *slot = lookup_id_slot(ids, myco_hash(id.data, id.size));
    return slot && slot->is_committed;
}

/* Frees memory left over from a burst of IDs, shrinking one hash table per call. */
static void shrink_id_tables(struct core_ids *ids)
{
    struct core_id_table *table = &ids->hash_tables[ids->next_table_to_shrink++ % ID_TABLE_COUNT];
    if (table->size / 4 > ids->count_bound / ID_TABLE_COUNT + TABLE_CELLS_MIN)
        rebuild_table(table, ids->floor);
    if (ids->period_count <= ids->period_capacity / 4 && ids->period_capacity > PERIOD_CAPACITY_MIN)
        resize_periods(ids, ids->period_capacity / 2);
}

void core_ids_expire(struct core_ids *ids, uint64_t before_ms, uint64_t seen_before_ms)
{
    for (; ids->period_count; ids->period_count--, ids->period_head++) {
        const struct core_dedupe_expiry_period *period = expiry_group_at(ids, 0);
        if (period->time_ms >= before_ms || period->seen_ms >= seen_before_ms) break;
        ids->floor = period->last;
        ids->count_bound -= period->count;
    }
    if (ids->count_bound) {
        shrink_id_tables(ids);
    } else {
        uint64_t last = ids->last;
        core_ids_free(ids);
        ids->floor = ids->last = last;
    }
}

size_t core_ids_memory_bytes(const struct core_ids *ids)
{
    size_t bytes = ids->period_capacity * sizeof *ids->expiry_groups;
    for (unsigned i = 0; ids->hash_tables && i < ID_TABLE_COUNT; i++)
        bytes += sizeof *ids->hash_tables + ids->hash_tables[i].size * sizeof(struct id_slot);
    return bytes;
}
