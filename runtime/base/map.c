/* A hash map that preserves insertion order.
 *
 *     index:  [0][3][0][1][0][2][0][0]      open addressing; the number is slot + 1
 *     slots:  {k1,v1} {k2,v2} {k3,0}    …   appended; a removed entry has no value
 *
 * A removed entry still occupies its index cell, so that probing continues past it, until a new
 * entry takes the cell. When the slots are full, the map is compacted, and doubles unless that freed
 * more than a quarter of them. */
#include "base/map.h"

#include <string.h>

#include "base/assert.h"
#include "base/mem.h"

#define SLOTS_MIN 8

void myco_map_free(struct myco_map *map)
{
    myco_free(map->slots);
    myco_free(map->index);
    *map = (struct myco_map){0};
}

/* Multiplicative hashing: the high bits of the product depend on all bits of the key. */
static uint32_t home_cell_index(const struct myco_map *map, uint64_t key)
{
    uint64_t product = (key ^ (key >> 32)) * UINT64_C(0x9e3779b97f4a7c15);
    return (uint32_t)(((product >> 32) * map->index_size) >> 32);
}

static struct myco_map_slot *find_slot(const struct myco_map *map, uint64_t key)
{
    if (map->count == 0) return NULL;
    for (uint32_t cell = home_cell_index(map, key); map->index[cell] != 0;
         cell = (cell + 1) & (map->index_size - 1)) {
        struct myco_map_slot *slot = &map->slots[map->index[cell] - 1];
        if (slot->value != 0 && slot->key == key) return slot;
    }
    return NULL;
}

static void add_slot_to_index(struct myco_map *map, uint32_t slot)
{
    uint32_t cell = home_cell_index(map, map->slots[slot].key);
    while (map->index[cell] != 0 && map->slots[map->index[cell] - 1].value != 0)
        cell = (cell + 1) & (map->index_size - 1);
    map->index[cell] = slot + 1;
}

static void compact_slots(struct myco_map *map)
{
    uint32_t live_count = 0;
    for (uint32_t i = 0; i < map->slot_count; i++) {
        if (map->slots[i].value != 0) map->slots[live_count++] = map->slots[i];
    }
    map->slot_count = live_count;
}

static void compact_or_grow(struct myco_map *map)
{
    compact_slots(map);
    if (map->slot_count >= map->slot_capacity - map->slot_capacity / 4) {
        MYCO_ASSERT(map->slot_capacity <= UINT32_MAX / 8);
        map->slot_capacity = map->slot_capacity == 0 ? SLOTS_MIN : map->slot_capacity * 2;
        map->slots = myco_realloc(map->slots, map->slot_capacity * sizeof *map->slots);
        map->index_size = map->slot_capacity * 2; /* at most half full */
        map->index = myco_realloc(map->index, map->index_size * sizeof *map->index);
    }
    memset(map->index, 0, map->index_size * sizeof *map->index);
    for (uint32_t i = 0; i < map->slot_count; i++) add_slot_to_index(map, i);
}

uint64_t myco_map_get_u64(const struct myco_map *map, uint64_t key)
{
    struct myco_map_slot *slot = find_slot(map, key);
    return slot != NULL ? slot->value : 0;
}

uint64_t myco_map_put_u64(struct myco_map *map, uint64_t key, uint64_t value)
{
    MYCO_ASSERT(value != 0);
    struct myco_map_slot *slot = find_slot(map, key);
    if (slot != NULL) {
        uint64_t previous = slot->value;
        slot->value = value;
        return previous;
    }
    if (map->slot_count == map->slot_capacity) compact_or_grow(map);
    map->slots[map->slot_count] = (struct myco_map_slot){key, value};
    add_slot_to_index(map, map->slot_count++);
    map->count++;
    return 0;
}

uint64_t myco_map_del_u64(struct myco_map *map, uint64_t key)
{
    struct myco_map_slot *slot = find_slot(map, key);
    if (slot == NULL) return 0;
    uint64_t old_value = slot->value;
    slot->value = 0;
    map->count--;
    return old_value;
}

uint64_t myco_map_next_u64(const struct myco_map *map, uint32_t *cursor, uint64_t *key)
{
    while (*cursor < map->slot_count) {
        const struct myco_map_slot *slot = &map->slots[(*cursor)++];
        if (slot->value == 0) continue;
        if (key != NULL) *key = slot->key;
        return slot->value;
    }
    return 0;
}

void *myco_map_get(const struct myco_map *map, uint64_t key)
{
    return (void *)(uintptr_t)myco_map_get_u64(map, key);
}

void *myco_map_put(struct myco_map *map, uint64_t key, void *value)
{
    return (void *)(uintptr_t)myco_map_put_u64(map, key, (uintptr_t)value);
}

void *myco_map_ensure(struct myco_map *map, uint64_t key, size_t size)
{
    void *value = myco_map_get(map, key);
    if (!value) myco_map_put(map, key, value = myco_alloc(size));
    return value;
}

void *myco_map_del(struct myco_map *map, uint64_t key)
{
    return (void *)(uintptr_t)myco_map_del_u64(map, key);
}

void *myco_map_next(const struct myco_map *map, uint32_t *cursor, uint64_t *key)
{
    return (void *)(uintptr_t)myco_map_next_u64(map, cursor, key);
}

void myco__map_unchain(struct myco_map *map, uint64_t hash, void *item, size_t next_offset)
{
    void *first = myco_map_get(map, hash), **link = &first;
    while (*link && *link != item) link = (void **)((char *)*link + next_offset);
    MYCO_ASSERT(*link);
    *link = *(void **)((char *)item + next_offset);
    if (first)
        myco_map_put(map, hash, first);
    else
        myco_map_del(map, hash);
}

void myco_map_free_with_values(struct myco_map *map)
{
    MYCO_MAP_EACH (void, value, map) myco_free(value);
    myco_map_free(map);
}
