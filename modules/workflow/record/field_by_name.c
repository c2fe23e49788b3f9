/* Finds fields by name, including names without an ID, and removes duplicate fields. */
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "record/batch.h"
#include "record/json_string.h"

uint32_t rec_batch_add_key(struct rec_batch *batch, struct myco_slice name)
{
    struct myco_buf token = {0};
    rec_json_quote(&token, name);
    if (token.failed) batch->failed = true;
    uint32_t key = token.failed ? 0 : rec_batch_add_text(batch, token.data, (uint32_t)token.size);
    myco_buf_free(&token);
    return key;
}

/* Stores the name of a field that has no ID, normalized so that equal names have equal bytes. */
static void write_key(struct rec_batch *batch, uint32_t index, struct myco_slice name)
{
    uint32_t key = rec_batch_add_key(batch, name);
    if (batch->failed) return;
    batch->cells[index].key_offset = key;
    batch->cells[index].flags |= REC_DIRTY;
}

int rec_find_by_name(struct rec_batch *batch, const struct rec_row *row, struct myco_slice name)
{
    uint16_t id = rec_find_field_name_id(batch->keys, name);
    if (id != REC_NO_ID) return rec_find_field(batch, row, id);
    if (row->shape_id != REC_SHAPE_UNKNOWN) return -1;
    uintptr_t name_offset = (uintptr_t)name.data - (uintptr_t)batch->data;
    bool is_in_batch = name_offset < batch->size;
    for (int i = row->cell_count - 1; i >= 0; i--) {
        const struct rec_cell *cell = &batch->cells[row->first_cell + (uint32_t)i];
        if (cell->type == REC_ABSENT || cell->id != REC_NO_ID) continue;
        struct myco_slice other = rec_cell_name(batch, cell); /* It may move the batch's data. */
        if (is_in_batch) name.data = batch->data + name_offset;
        if (other.size == name.size && memcmp(other.data, name.data, name.size) == 0) return i;
    }
    return -1;
}

struct rec_cell *rec_ensure_by_name(
    struct rec_batch *batch, struct rec_row *row, struct myco_slice name)
{
    uint16_t id = rec_intern_declared_name(batch->keys, name);
    if (id != REC_NO_ID) return rec_ensure_field(batch, row, id);
    int index = rec_find_by_name(batch, row, name);
    if (index >= 0) return &batch->cells[row->first_cell + (uint32_t)index];
    struct rec_cell *cell = rec_cell_add(batch, row, REC_NO_ID);
    if (!cell) return NULL;
    index = (int)(cell - batch->cells);
    write_key(batch, (uint32_t)index, name);
    if (!batch->failed) return &batch->cells[index];
    batch->cells[index].type = REC_ABSENT;
    return NULL;
}

/* Returns the cell's key as JSON, including its quotes. */
static struct myco_slice get_quoted_key(struct rec_batch *batch, uint32_t index, bool *escaped)
{
    const uint8_t *key = batch->data + batch->cells[index].key_offset;
    size_t token_size = 1;
    for (*escaped = false; key[token_size] != '"'; token_size++) {
        if (key[token_size] != '\\') continue;
        *escaped = true;
        token_size++;
    }
    return (struct myco_slice){key, token_size + 1};
}

struct key_set {
    uint32_t *slots; /* A hash table from a key to its cell index + 1. */
    uint32_t slot_mask;
};

/* Adds the name of a cell that has no field ID to the set. Returns whether it was already there. */
static bool test_and_add_key(struct rec_batch *batch, struct key_set *key_set, uint32_t index)
{
    bool has_escapes;
    MYCO_ASSERT(key_set->slots); /* The caller allocates a set if any cell has no ID. */
    struct myco_slice token = get_quoted_key(batch, index, &has_escapes);
    if (has_escapes) {
        write_key(batch, index, rec_cell_name(batch, &batch->cells[index]));
        token = get_quoted_key(batch, index, &has_escapes);
    }
    uint32_t slot = (uint32_t)myco_hash(token.data, token.size) & key_set->slot_mask;
    for (; key_set->slots[slot]; slot = (slot + 1) & key_set->slot_mask) {
        struct myco_slice other = get_quoted_key(batch, key_set->slots[slot] - 1, &has_escapes);
        if (other.size == token.size && memcmp(other.data, token.data, token.size) == 0)
            return true;
    }
    key_set->slots[slot] = index + 1;
    return false;
}

static bool init_key_set(struct key_set *key_set, uint32_t count)
{
    uint32_t slot_count = 64;
    while (slot_count < 2 * count) slot_count *= 2;
    key_set->slot_mask = slot_count - 1;
    key_set->slots = myco_try_alloc(slot_count * sizeof *key_set->slots);
    if (key_set->slots) memset(key_set->slots, 0, slot_count * sizeof *key_set->slots);
    return key_set->slots != NULL;
}

void rec_remove_duplicate_fields(struct rec_batch *batch, struct rec_row *row)
{
    struct rec_keys *keys = batch->keys;
    struct key_set key_set = {0};
    if (row->shape_id == REC_SHAPE_UNKNOWN && !init_key_set(&key_set, row->cell_count)) {
        batch->failed = true;
        return;
    }
    keys->last_search_id++;
    for (int i = row->cell_count - 1; i >= 0; i--) {
        uint32_t index = row->first_cell + (uint32_t)i;
        uint16_t id = batch->cells[index].id;
        if (id == REC_NO_ID ? test_and_add_key(batch, &key_set, index)
                            : keys->last_search_by_id[id] == keys->last_search_id)
            rec_remove_field(batch, row, i);
        if (id != REC_NO_ID) keys->last_search_by_id[id] = keys->last_search_id;
    }
    myco_free(key_set.slots);
}
