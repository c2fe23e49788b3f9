/* A hash map from uint64_t to a pointer or a number. It iterates in insertion order, also after
 * removals, so that a simulated run is reproducible. */
#pragma once

#include <stddef.h>
#include <stdint.h>

struct myco_map { /* A zeroed map is empty. */
    struct myco_map_slot {
        uint64_t key;
        uint64_t value; /* 0 if the entry was removed */
    } * slots;          /* in order of insertion */
    uint32_t *index;    /* open addressing; holds the slot number + 1, or 0 if free */
    uint32_t slot_count, slot_capacity, index_size, count;
};

void myco_map_free(struct myco_map *map);                     /* does not free the values */
void *myco_map_get(const struct myco_map *map, uint64_t key); /* NULL if the key is absent */
void *myco_map_put(
    /* Sets `key` to `value`, which must not be NULL. Returns the previous value or NULL. */
    struct myco_map *map, uint64_t key, void *value);
void *myco_map_del(struct myco_map *map, uint64_t key); /* returns the old value or NULL */
/* Returns the key's value. If the key is absent, first adds `size` zeroed bytes as its value. */
void *myco_map_ensure(struct myco_map *map, uint64_t key, size_t size);
/* Returns the next value, or NULL at the end. Start with *cursor = 0. While iterating, the caller
 * may remove the current entry, but must not add any. */
void *myco_map_next(const struct myco_map *map, uint32_t *cursor, uint64_t *key);

/* The same functions for a map of numbers, with 0 in place of NULL. Do not cast a number to a
 * pointer instead, because a pointer may have only 32 bits. */
uint64_t myco_map_get_u64(const struct myco_map *map, uint64_t key);
uint64_t myco_map_put_u64(struct myco_map *map, uint64_t key, uint64_t value);
uint64_t myco_map_del_u64(struct myco_map *map, uint64_t key);
uint64_t myco_map_next_u64(const struct myco_map *map, uint32_t *cursor, uint64_t *key);

#define MYCO_MAP_EACH(type, item, map)                                                             \
    for (uint32_t item##_at = 0, item##_once = 1; item##_once; item##_once = 0)                    \
        for (type * item; (item = myco_map_next((map), &item##_at, NULL));)

#define MYCO_MAP_EACH_KEY(key, map)                                                                \
    for (uint64_t key, key##_once = 1; key##_once; key##_once = 0)                                 \
        for (uint32_t key##_at = 0; myco_map_next_u64((map), &key##_at, &key);)

#define MYCO_MAP_EACH_PAIR(type, item, key, map)                                                   \
    for (uint64_t key, key##_once = 1; key##_once; key##_once = 0)                                 \
        for (uint32_t key##_at = 0; key##_once; key##_once = 0)                                    \
            for (type * item; (item = myco_map_next((map), &key##_at, &key));)

/* For a map whose keys are hashes: items with the same hash form a list through their member `next`.
 * Add an item with `item->next = myco_map_put(map, hash, item)`. This removes one that was added. */
#define MYCO_MAP_UNCHAIN(map, hash, item, next)                                                    \
    myco__map_unchain((map), (hash), (item), (size_t)((char *)&(item)->next - (char *)(item)))
void myco__map_unchain(struct myco_map *map, uint64_t hash, void *item, size_t next_offset);

/* Frees each value with myco_free(), and then the map, which is left empty. */
void myco_map_free_with_values(struct myco_map *map);

/* Changes a count by `delta`. A count of 0 has no entry. */
static inline void myco_map_add_u64(struct myco_map *map, uint64_t key, int delta)
{
    uint64_t count = myco_map_get_u64(map, key) + (uint64_t)delta;
    if (count)
        myco_map_put_u64(map, key, count);
    else
        myco_map_del_u64(map, key);
}
