/* The hash index of a table, which one writer changes while readers search it without locks.
 *
 * A chain (a bucket and its overflow buckets) has no holes. A removed slot is replaced by the last
 * of its chain, so a concurrent reader could miss the slot that moves. The writer therefore stores
 * the slot at its new position, increments `slot_move_count`, and only then clears the old
 * position. A reader that misses a key retries if `slot_move_count` has changed. Hits need no such
 * check, because entries never change and are not freed during a read section. */
#include "base/assert.h"
#include "base/hash.h"
#include "store/table_internal.h"

/* The mean entries per bucket. Buckets split one at a time, so some hold twice as many as others.
 * At 4, one entry in 20 overflows its bucket, and the index takes 17 bytes per entry. */
#define LOAD_FACTOR 4
#define BUCKETS_MAX (UINT64_C(1) << (MYCO__INDEX_SEGMENTS_MAX - 1))

uint64_t myco__index_hash(struct myco_slice key)
{
    return myco__index_strip_shard_bits(myco_hash(key.data, key.size));
}

static uint64_t entry_hash(const struct myco__entry *entry)
{
    return myco__index_hash(myco_bytes(myco__entry_key(entry), myco__entry_header(entry).key_size));
}

static uint64_t slot_make(struct myco__entry *entry, uint64_t hash)
{
    uint64_t address = (uintptr_t)entry;
    MYCO_ASSERT(address >> 48 == 0);
    return (uint64_t)myco__hash_tag(hash) << 48 | address;
}

static size_t segment_bytes(unsigned segment)
{
    return sizeof(struct myco__bucket) << (segment > 0 ? segment - 1 : 0);
}

static bool is_segment_start(uint64_t number)
{
    return (number & (number - 1)) == 0;
}

static uint64_t highest_bit(uint64_t value)
{
    return UINT64_C(1) << (63 - (unsigned)__builtin_clzll(value));
}

struct myco__slot_location myco__index_find(
    const struct myco_table *table, struct myco_slice key, uint64_t hash)
{
    uint64_t bucket_count = table->index.bucket_count;
    if (bucket_count == 0) return (struct myco__slot_location){0};
    struct myco_table_item item;
    return myco__chain_find(
        myco__index_home_bucket(&table->index, bucket_count, hash), key, hash, &item);
}

static void increment_move_count(struct myco_table *table)
{
    MYCO__STORE(&table->slot_move_count, table->slot_move_count + 1);
}

static bool chain_append(struct myco_table *table, struct myco__bucket *bucket, uint64_t slot)
{
    while (bucket->next != NULL) bucket = bucket->next;
    for (unsigned i = 0; i < MYCO__BUCKET_SLOTS; i++) {
        if (bucket->slots[i] != 0) continue;
        MYCO__STORE(&bucket->slots[i], slot);
        return true;
    }
    struct myco__bucket *overflow =
        myco__cache_lines_alloc(myco__domain_slabs(table->domain), sizeof(*overflow));
    if (overflow == NULL) return false;
    overflow->slots[0] = slot;
    MYCO__STORE(&bucket->next, overflow);
    return true;
}

/* Returns the last bucket in `home`'s chain, its predecessor, and its last used slot. */
static struct myco__bucket *chain_last(
    struct myco__bucket *home, struct myco__bucket **previous, unsigned *slot)
{
    struct myco__bucket *bucket = home;
    *previous = NULL;
    while (bucket->next != NULL) {
        *previous = bucket;
        bucket = bucket->next;
    }
    *slot = 0;
    while (*slot + 1 < MYCO__BUCKET_SLOTS && bucket->slots[*slot + 1] != 0) ++*slot;
    return bucket;
}

static void chain_remove(
    struct myco_table *table, struct myco__bucket *home, struct myco__bucket *bucket, unsigned slot)
{
    struct myco__bucket *previous;
    unsigned last_slot;
    struct myco__bucket *last = chain_last(home, &previous, &last_slot);
    if (last != bucket || last_slot != slot) {
        MYCO__STORE(&bucket->slots[slot], last->slots[last_slot]);
        increment_move_count(table);
    }
    MYCO__STORE(&last->slots[last_slot], 0);
    if (last_slot > 0 || previous == NULL) return;
    MYCO__STORE(&previous->next, NULL);
    myco__domain_retire_bucket(table->domain, last);
}

/* Removes the last `count` slots from `home` and its overflow buckets. */
static void chain_undo_appends(struct myco_table *table, struct myco__bucket *home, unsigned count)
{
    for (; count > 0; count--) {
        struct myco__bucket *previous;
        unsigned slot;
        struct myco__bucket *last = chain_last(home, &previous, &slot);
        chain_remove(table, home, last, slot);
    }
}

static struct myco__bucket *bucket_add(struct myco_table *table, uint64_t number)
{
    unsigned segment_index = myco__bucket_segment(number);
    struct myco__bucket **first = &table->index.segments[segment_index];
    if (*first == NULL) {
        struct myco__slabs *slabs = myco__domain_slabs(table->domain);
        struct myco__bucket *added = myco__cache_lines_alloc(slabs, segment_bytes(segment_index));
        MYCO__STORE(first, added);
    }
    return *first != NULL ? myco__index_bucket(&table->index, number) : NULL;
}

/* Prefetches the entries of a bucket and its overflow buckets, which are scattered over memory. */
static void chain_prefetch(const struct myco__bucket *bucket)
{
    for (; bucket != NULL; bucket = bucket->next) {
        for (unsigned i = 0; i < MYCO__BUCKET_SLOTS; i++) {
            __builtin_prefetch(myco__slot_entry(bucket->slots[i]));
        }
    }
}

/* Copies the slots whose hash has `bit` set to `to`. On ENOMEM, copies none and returns false. */
static bool copy_slots_with_hash_bit(struct myco_table *table, const struct myco__bucket *from,
    struct myco__bucket *to, uint64_t bit)
{
    unsigned copied_count = 0;
    for (; from != NULL; from = from->next) {
        for (unsigned i = 0; i < MYCO__BUCKET_SLOTS && from->slots[i] != 0; i++) {
            if ((entry_hash(myco__slot_entry(from->slots[i])) & bit) == 0) continue;
            if (!chain_append(table, to, from->slots[i])) {
                chain_undo_appends(table, to, copied_count);
                return false;
            }
            copied_count++;
        }
    }
    return true;
}

static void chain_remove_matching(struct myco_table *table, struct myco__bucket *home, uint64_t bit)
{
    for (struct myco__bucket *bucket = home, *next; bucket != NULL; bucket = next) {
        for (unsigned i = 0; i < MYCO__BUCKET_SLOTS && bucket->slots[i] != 0;) {
            if ((entry_hash(myco__slot_entry(bucket->slots[i])) & bit) == 0) {
                i++;
            } else {
                chain_remove(table, home, bucket, i); /* Refills slot i, so check it again. */
            }
        }
        next = bucket->next; /* NULL if the bucket was just removed. */
    }
}

/* Returns the next bucket that linear hashing splits, in an index of `count` buckets. */
static struct myco__bucket *next_bucket_to_split(
    const struct myco__hash_index *index, uint64_t count)
{
    return myco__index_bucket(index, count - highest_bit(count));
}

/* Prefetches the buckets that the next two splits, a few inserts later, will read. */
static void prefetch_next_splits(const struct myco__hash_index *index, uint64_t count)
{
    chain_prefetch(next_bucket_to_split(index, count));
    __builtin_prefetch(next_bucket_to_split(index, count + 1));
}

void myco__index_grow(struct myco_table *table)
{
    struct myco__hash_index *index = &table->index;
    uint64_t bucket_count = index->bucket_count;
    if (table->count <= bucket_count * LOAD_FACTOR + LOAD_FACTOR - 1 || bucket_count >= BUCKETS_MAX)
        return;
    struct myco__bucket *new_bucket = bucket_add(table, bucket_count);
    if (new_bucket == NULL) return; /* Out of memory: buckets overflow until an insert retries. */
    uint64_t split_bit = highest_bit(bucket_count);
    struct myco__bucket *from = next_bucket_to_split(index, bucket_count);
    if (!copy_slots_with_hash_bit(table, from, new_bucket, split_bit)) return;
    MYCO__STORE(&index->bucket_count, bucket_count + 1);
    increment_move_count(table);
    chain_remove_matching(table, from, split_bit);
    prefetch_next_splits(index, bucket_count + 1);
}

void myco_table_reserve(struct myco_table *table, uint64_t count)
{
    uint64_t wanted_buckets = count / LOAD_FACTOR < BUCKETS_MAX ? count / LOAD_FACTOR : BUCKETS_MAX;
    if (table->index.bucket_count > 0 || wanted_buckets == 0) return;
    uint64_t bucket_count = 0;
    while (bucket_count < wanted_buckets && bucket_add(table, bucket_count) != NULL)
        bucket_count = bucket_count ? bucket_count * 2 : 1;
    MYCO__STORE(
        &table->index.bucket_count, bucket_count < wanted_buckets ? bucket_count : wanted_buckets);
}

/* Frees a bucket array once no reader can see it. It borrows the deferred freeing of tables. */
static void segment_retire(struct myco_table *table, unsigned segment)
{
    struct myco_table *retired_table = myco_table_new(table->domain);
    retired_table->index.bucket_count = UINT64_C(1) << segment;
    retired_table->index.segments[segment] = table->index.segments[segment];
    MYCO__STORE(&table->index.segments[segment], NULL);
    myco__domain_retire_table(table->domain, retired_table);
}

void myco__index_shrink(struct myco_table *table)
{
    struct myco__hash_index *index = &table->index;
    uint64_t bucket_count = index->bucket_count;
    if (bucket_count <= 1 || table->count * 2 >= bucket_count * 3) return;
    uint64_t last_index = bucket_count - 1;
    struct myco__bucket *last = myco__index_bucket(index, last_index);
    struct myco__bucket *to = myco__index_bucket(index, last_index - highest_bit(last_index));
    if (last->next != NULL || !copy_slots_with_hash_bit(table, last, to, UINT64_MAX)) return;
    MYCO__STORE(&index->bucket_count, last_index);
    increment_move_count(table);
    for (unsigned i = 0; i < MYCO__BUCKET_SLOTS; i++) MYCO__STORE(&last->slots[i], 0);
    if (is_segment_start(last_index)) segment_retire(table, myco__bucket_segment(last_index));
}

bool myco__index_insert(struct myco_table *table, struct myco__entry *entry, uint64_t hash)
{
    struct myco__hash_index *index = &table->index;
    if (index->bucket_count == 0) {
        if (bucket_add(table, 0) == NULL) return false;
        MYCO__STORE(&index->bucket_count, 1);
    }
    return chain_append(
        table, myco__index_home_bucket(index, index->bucket_count, hash), slot_make(entry, hash));
}

void myco__index_replace(struct myco_table *table, const struct myco__slot_location *location,
    struct myco__entry *entry, uint64_t hash)
{
    MYCO__STORE(&location->bucket->slots[location->slot_index], slot_make(entry, hash));
    myco__domain_retire_entry(table->domain, location->entry);
}

void myco__index_remove(struct myco_table *table, const struct myco__slot_location *location)
{
    chain_remove(table, location->home, location->bucket, location->slot_index);
    myco__domain_retire_entry(table->domain, location->entry);
}

static void chain_free(struct myco_table *table, struct myco__bucket *home, size_t *budget)
{
    struct myco__slabs *slabs = myco__domain_slabs(table->domain);
    chain_prefetch(home);
    for (struct myco__bucket *bucket = home, *next; bucket != NULL; bucket = next) {
        for (unsigned i = 0; i < MYCO__BUCKET_SLOTS && bucket->slots[i] != 0; i++) {
            myco__domain_free_entry(table->domain, myco__slot_entry(bucket->slots[i]));
            table->count--;
            myco__slabs_charge_budget(slabs, budget);
        }
        next = bucket->next;
        if (bucket != home) myco__cache_lines_free(slabs, bucket, sizeof(*bucket));
    }
}

static void segment_free(struct myco_table *table, unsigned segment)
{
    struct myco__slabs *slabs = myco__domain_slabs(table->domain);
    myco__cache_lines_free(slabs, table->index.segments[segment], segment_bytes(segment));
    table->index.segments[segment] = NULL;
}

/* While a large bucket array is freed back to front, returns the freed pages to the system. */
static void segment_release_pages(
    struct myco_table *table, unsigned segment, struct myco__bucket *bucket)
{
    if (segment_bytes(segment) > MYCO__SLAB_SIZE && (uintptr_t)bucket % MYCO__SLAB_SIZE == 0)
        myco__slab_release_pages(myco__domain_slabs(table->domain), bucket);
}

bool myco__index_free_some(struct myco_table *table, size_t *budget)
{
    if (table->order != NULL && !myco__order_free_incrementally(table, budget)) return false;
    struct myco__hash_index *index = &table->index;
    unsigned next_segment = myco__bucket_segment(index->bucket_count); /* Left by a failed split. */
    if (is_segment_start(index->bucket_count) && next_segment < MYCO__INDEX_SEGMENTS_MAX &&
        index->segments[next_segment] != NULL)
        segment_free(table, next_segment);
    while (index->bucket_count > 0) {
        if (*budget == 0) return false;
        uint64_t number = index->bucket_count - 1;
        struct myco__bucket *bucket = myco__index_bucket(index, number);
        if (bucket == NULL) break; /* A wrapper table from segment_retire() has only one array. */
        chain_free(table, bucket, budget);
        index->bucket_count = number;
        segment_release_pages(table, myco__bucket_segment(number), bucket);
        myco__slabs_charge_budget(myco__domain_slabs(table->domain), budget);
        if (is_segment_start(number)) segment_free(table, myco__bucket_segment(number));
    }
    return true;
}
