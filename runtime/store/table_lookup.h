/* Lock-free lookups in a table, for core/serve/direct_reads.c and the table's own files. They are
 * inline, as calls would double a lookup's cost (tens of nanoseconds), and as the CPU overlaps the
 * cache misses of two lookups only if few instructions separate them. */
#pragma once

#include <string.h>
#if defined(__SSE2__)
#include <emmintrin.h>
#endif

#include "store/table.h"

/* Returns the reader's thread index, which is its first field. Threads are numbered from 0 in order
 * of arrival, and the index of a thread that has exited is reused. */
static inline unsigned myco_table_reader_index(const struct myco_table_reader *reader)
{
    return *(const unsigned *)reader;
}

/* ── Entries ──
 *
 *     0         8          16                                  bytes
 *     | version | packed   | key … | value … |                 short form
 *     | version | packed   | expires_ms 8 | key size 4 | value size 4 | key … | value … |
 *
 * The bits of `packed_header`, from the lowest: expires_ms 42 (until the year 2109), container 1, hinted
 * 1, key size 8, value size 12. A value size of 4095 selects the long form. A hinted entry has 4
 * bytes of usage data after `packed_header`, which are updated in place. A container entry's value is a
 * pointer that only the writer may follow; myco_table_lookup_fast() never finds such an entry. */
struct myco__entry {
    uint64_t version;
    uint64_t packed_header;
};

#define MYCO__ENTRY_LONG 0xfffu

#define MYCO__EXPIRES_BITS       42
#define MYCO__ENTRY_IS_CONTAINER (UINT64_C(1) << MYCO__EXPIRES_BITS)
#define MYCO__ENTRY_TRACKS_USAGE (MYCO__ENTRY_IS_CONTAINER << 1)

struct myco__entry_header {
    uint64_t expires_ms;
    uint32_t key_size, value_size;
};

static inline uint32_t *myco__entry_usage_hint(const struct myco__entry *entry) /* NULL if none. */
{
    return entry->packed_header & MYCO__ENTRY_TRACKS_USAGE ? (uint32_t *)(entry + 1) : NULL;
}
static inline const uint8_t *myco__entry_body(const struct myco__entry *entry)
{
    return (const uint8_t *)(entry + 1) + (entry->packed_header & MYCO__ENTRY_TRACKS_USAGE ? 4 : 0);
}
static inline struct myco__entry_header myco__entry_header(const struct myco__entry *entry)
{
    struct myco__entry_header header;
    uint32_t value_size = (uint32_t)(entry->packed_header >> 52);
    if (value_size == MYCO__ENTRY_LONG) {
        memcpy(&header, myco__entry_body(entry), sizeof(header));
        return header;
    }
    header.expires_ms = entry->packed_header & (MYCO__ENTRY_IS_CONTAINER - 1);
    header.key_size = (uint32_t)(entry->packed_header >> 44) & 0xff;
    header.value_size = value_size;
    return header;
}
static inline const uint8_t *myco__entry_key(const struct myco__entry *entry)
{
    bool is_long = entry->packed_header >> 52 == MYCO__ENTRY_LONG;
    return myco__entry_body(entry) + (is_long ? sizeof(struct myco__entry_header) : 0);
}
static inline size_t myco__entry_size(const struct myco__entry *entry)
{
    struct myco__entry_header header = myco__entry_header(entry);
    const uint8_t *key = myco__entry_key(entry);
    return (size_t)(key - (const uint8_t *)entry) + header.key_size + header.value_size;
}
static inline struct myco_container *myco__entry_container(const struct myco__entry *entry)
{
    uint64_t address;
    if ((entry->packed_header & MYCO__ENTRY_IS_CONTAINER) == 0) return NULL;
    memcpy(&address, myco__entry_key(entry) + myco__entry_header(entry).key_size, sizeof(address));
    return (struct myco_container *)(uintptr_t)address;
}
static inline void myco__entry_item(const struct myco__entry *entry, struct myco_table_item *item)
{
    struct myco__entry_header header = myco__entry_header(entry);
    const uint8_t *key = myco__entry_key(entry);
    item->key = myco_bytes(key, header.key_size);
    item->value = myco_bytes(key + header.key_size, header.value_size);
    item->version = entry->version & ~MYCO_VERSION_FLAG_FROM_LOADER;
    item->from_loader = (entry->version & MYCO_VERSION_FLAG_FROM_LOADER) != 0;
    item->expires_ms = header.expires_ms;
    item->usage_hint = myco__entry_usage_hint(entry);
    item->container = myco__entry_container(entry);
    if (item->container != NULL) item->value.size = 0;
}

/* ── The hash index ──
 *
 *     slot:    | tag 16 | pointer 48 |     0 if free; the tag is the highest bits of the hash
 *     bucket:  | slot | slot | slot | slot | slot | slot | slot | next |        one cache line
 *
 * It uses linear hashing (Litwin 1980): with 2^L ≤ N < 2^(L+1) buckets, a hash belongs to bucket h
 * mod 2^(L+1) if that exists, and otherwise to h mod 2^L. The index grows by splitting one bucket
 * at a time, and shrinks likewise, so it never pauses to rehash. Bucket 0 is segment 0, and buckets
 * 2^(k-1) … 2^k-1 are segment k, so a bucket never moves. */
#define MYCO__BUCKET_SLOTS       7
#define MYCO__INDEX_SEGMENTS_MAX 27 /* Enough for 2^26 buckets, or about 300 million entries. */

struct myco__bucket {
    uint64_t slots[MYCO__BUCKET_SLOTS]; /* Filled without gaps, continuing in `next`. */
    struct myco__bucket *next;
};

struct myco__hash_index {
    uint64_t bucket_count;
    struct myco__bucket *segments[MYCO__INDEX_SEGMENTS_MAX];
};

struct myco_table { /* Keep it under 300 bytes: a septum has one per shard, 64 by default. */
    struct myco_reclaim_domain *domain;
    /* Incremented between copying a slot and clearing it, so readers retry. */
    uint64_t slot_move_count;
    size_t count, size, expiring_count;
    uint64_t sweep_bucket;          /* The next bucket to check for expired entries. */
    uint32_t clock_s, random_state; /* The clock and RNG for eviction statistics. */
    bool tracks_usage, has_containers;
    uint32_t expiring_hash_count;      /* The number of hashes in which some field has a TTL. */
    struct myco__indexed_shard *order; /* NULL if it has no ordered index. */
    struct myco__hash_index index;
};

static inline bool myco__table_tracks_usage(const struct myco_table *table)
{
    return __atomic_load_n(&table->tracks_usage, __ATOMIC_RELAXED);
}

#define MYCO__LOAD(at)         __atomic_load_n((at), __ATOMIC_ACQUIRE)
#define MYCO__STORE(at, value) __atomic_store_n((at), (value), __ATOMIC_RELEASE)

static inline struct myco__entry *myco__slot_entry(uint64_t slot)
{
    return (struct myco__entry *)(uintptr_t)(slot & ((UINT64_C(1) << 48) - 1));
}

/* Drops a hash's lowest bits. They select the shard, so all keys of a table may share them. */
static inline uint64_t myco__index_strip_shard_bits(uint64_t hash)
{
    return hash >> 12;
}

/* Returns the 16 hash bits that a slot stores. 0 is valid: it is not what marks empty slots. */
static inline uint16_t myco__hash_tag(uint64_t hash)
{
    return (uint16_t)(hash >> 36);
}

/* ── Locating a bucket ── This code is branch-free: hashes are random, so a quarter of the branches
 * would be mispredicted. */

static inline unsigned myco__bucket_segment(uint64_t number)
{
    return 63 - (unsigned)__builtin_clzll(number * 2 + 1);
}

static inline uint64_t myco__segment_first_bucket(unsigned segment)
{
    return (UINT64_C(1) << segment) / 2;
}

/* Returns a bucket, or NULL if another thread has shrunk the index in the meantime. */
static inline struct myco__bucket *myco__index_bucket(
    const struct myco__hash_index *index, uint64_t number)
{
    unsigned segment_index = myco__bucket_segment(number);
    struct myco__bucket *first = MYCO__LOAD(&index->segments[segment_index]);
    return first != NULL ? first + (number - myco__segment_first_bucket(segment_index)) : NULL;
}

static inline struct myco__bucket *myco__index_home_bucket(
    const struct myco__hash_index *index, uint64_t count, uint64_t hash)
{
    uint64_t half_range = UINT64_C(1) << (63 - (unsigned)__builtin_clzll(count));
    uint64_t bucket_index = hash & (half_range * 2 - 1);
    return myco__index_bucket(
        index, bucket_index < count ? bucket_index : bucket_index - half_range);
}

/* ── Searching ── */

struct myco__slot_location {
    struct myco__bucket *home, *bucket;
    unsigned slot_index;
    struct myco__entry *entry; /* NULL if the key is absent. */
};

/* Returns a bit mask of the slots that store these 16 hash bits. It is branch-free, because a
 * misprediction would be found only after the bucket's cache miss, and would delay loading the
 * entry. The caller must load a matching slot again, as the writer may have changed it. */
#if defined(__SSE2__) && !defined(__SANITIZE_THREAD__)

/* Loads the bucket as four vectors, and compares the top 16 bits of each slot with the tag. */
static inline unsigned myco__bucket_match_tag(const struct myco__bucket *bucket, uint64_t tag)
{
    const __m128 *words = (const __m128 *)(const void *)bucket;
    __m128i low = _mm_castps_si128(_mm_shuffle_ps(words[0], words[1], _MM_SHUFFLE(3, 1, 3, 1)));
    __m128i high = _mm_castps_si128(_mm_shuffle_ps(words[2], words[3], _MM_SHUFFLE(3, 1, 3, 1)));
    __atomic_signal_fence(__ATOMIC_ACQUIRE); /* A compiler barrier is enough: x86 orders loads. */
    __m128i tags = _mm_packs_epi32(_mm_srai_epi32(low, 16), _mm_srai_epi32(high, 16));
    __m128i tag_matches = _mm_cmpeq_epi16(tags, _mm_set1_epi16((short)tag));
    return (unsigned)_mm_movemask_epi8(_mm_packs_epi16(tag_matches, _mm_setzero_si128())) & 0x7f;
}

#else

static inline unsigned myco__bucket_match_tag(const struct myco__bucket *bucket, uint64_t tag)
{
    unsigned match = 0;
    for (unsigned i = 0; i < MYCO__BUCKET_SLOTS; i++) {
        match |= (unsigned)(MYCO__LOAD(&bucket->slots[i]) >> 48 == tag) << i;
    }
    return match;
}

#endif

/* Prefetches the first three cache lines of an entry in parallel. */
static inline void myco__entry_prefetch(const struct myco__entry *entry)
{
    __builtin_prefetch(entry);
    __builtin_prefetch((const char *)entry + 64);
    __builtin_prefetch((const char *)entry + 128);
}

/* Compares keys. Those of 8 to 16 bytes, which are common, need no call to memcmp(). */
static inline bool myco__keys_equal(struct myco_slice a, struct myco_slice b)
{
    uint64_t words[4];
    if (a.size != b.size) return false;
    if (a.size - 8 > 8) return a.size == 0 || memcmp(a.data, b.data, a.size) == 0;
    memcpy(&words[0], a.data, 8);
    memcpy(&words[1], b.data, 8);
    memcpy(&words[2], (const uint8_t *)a.data + a.size - 8, 8);
    memcpy(&words[3], (const uint8_t *)b.data + b.size - 8, 8);
    return ((words[0] ^ words[1]) | (words[2] ^ words[3])) == 0;
}

static inline struct myco__slot_location myco__chain_find(
    struct myco__bucket *home, struct myco_slice key, uint64_t hash, struct myco_table_item *item)
{
    for (struct myco__bucket *bucket = home; bucket; bucket = MYCO__LOAD(&bucket->next)) {
        unsigned match = myco__bucket_match_tag(bucket, myco__hash_tag(hash));
        for (; match != 0; match &= match - 1) {
            unsigned i = (unsigned)__builtin_ctz(match);
            struct myco__entry *entry = myco__slot_entry(MYCO__LOAD(&bucket->slots[i]));
            if (entry == NULL) continue; /* It was removed concurrently. */
            myco__entry_prefetch(entry);
            struct myco_table_item found;
            myco__entry_item(entry, &found);
            if (!myco__keys_equal(found.key, key)) continue;
            *item = found;
            return (struct myco__slot_location){home, bucket, i, entry};
        }
    }
    return (struct myco__slot_location){0};
}

/* ── Lookups in a read section ── `hash` is the myco_hash() of the key. */

/* Finds a key, even if it has expired. table_hash_index.c explains why a miss may be retried. */
static inline bool myco_table_lookup(const struct myco_table *table, struct myco_slice key,
    uint64_t hash, struct myco_table_item *item)
{
    const struct myco__entry *entry = NULL;
    uint64_t slot_move_count;
    hash = myco__index_strip_shard_bits(hash);
    do {
        slot_move_count = MYCO__LOAD(&table->slot_move_count);
        uint64_t count = MYCO__LOAD(&table->index.bucket_count);
        if (count == 0) continue;
        struct myco__bucket *home = myco__index_home_bucket(&table->index, count, hash);
        entry = myco__chain_find(home, key, hash, item).entry;
    } while (entry == NULL && MYCO__LOAD(&table->slot_move_count) != slot_move_count);
    return entry != NULL;
}

/* A fast lookup that finds most small entries without a TTL. Set `hinted` if entries have usage
 * statistics. A false result is inconclusive: call myco_table_lookup() then. */
static inline bool myco_table_lookup_fast(const struct myco_table *table, struct myco_slice key,
    uint64_t hash, bool hinted, struct myco_table_item *item)
{
    const uint64_t mask = (UINT64_C(1) << 52) - 1; /* Omits the header's top 12 bits: value size. */
    uint64_t bucket_count = MYCO__LOAD(&table->index.bucket_count);
    hash = myco__index_strip_shard_bits(hash);
    const struct myco__bucket *home =
        bucket_count > 0 ? myco__index_home_bucket(&table->index, bucket_count, hash) : NULL;
    unsigned match_mask = home != NULL ? myco__bucket_match_tag(home, myco__hash_tag(hash)) : 0;
    if (match_mask == 0) return false;
    struct myco__entry *entry =
        myco__slot_entry(MYCO__LOAD(&home->slots[__builtin_ctz(match_mask)]));
    if (entry == NULL) return false;
    myco__entry_prefetch(entry);
    const uint8_t *key_and_value = (const uint8_t *)(entry + 1) + (hinted ? 4 : 0);
    item->key = myco_bytes(key_and_value, key.size);
    item->value = myco_bytes(key_and_value + key.size, (size_t)(entry->packed_header >> 52));
    item->version = entry->version & ~MYCO_VERSION_FLAG_FROM_LOADER;
    item->expires_ms = 0;
    item->usage_hint = hinted ? (uint32_t *)(entry + 1) : NULL;
    item->container = NULL;
    uint64_t expected_bits = (uint64_t)key.size << 44 | (hinted ? MYCO__ENTRY_TRACKS_USAGE : 0);
    return (entry->packed_header & mask) == expected_bits && myco__keys_equal(item->key, key);
}

/* Prefetches a key's bucket. For many keys, prefetch all buckets first, and then all entries. */
static inline void myco_table_prefetch_bucket(const struct myco_table *table, uint64_t hash)
{
    uint64_t bucket_count = MYCO__LOAD(&table->index.bucket_count);
    hash = myco__index_strip_shard_bits(hash);
    if (bucket_count > 0)
        __builtin_prefetch(myco__index_home_bucket(&table->index, bucket_count, hash));
}

/* Prefetches a key's entry, unless it is in an overflow bucket. */
static inline void myco_table_prefetch_entry(const struct myco_table *table, uint64_t hash)
{
    uint64_t bucket_count = MYCO__LOAD(&table->index.bucket_count);
    hash = myco__index_strip_shard_bits(hash);
    const struct myco__bucket *home =
        bucket_count > 0 ? myco__index_home_bucket(&table->index, bucket_count, hash) : NULL;
    unsigned match_mask = home != NULL ? myco__bucket_match_tag(home, myco__hash_tag(hash)) : 0;
    if (match_mask == 0) return;
    myco__entry_prefetch(myco__slot_entry(MYCO__LOAD(&home->slots[__builtin_ctz(match_mask)])));
}

/* Prefetches the next few entries while the writer processes a list of keys (at most
 * MYCO_TABLE_PREFETCH_MAX) in order. Call it before using the key at `index`. */
static inline void myco_table_prefetch_ahead(
    const struct myco_table *table, const uint64_t *hashes, size_t count, size_t index)
{
    size_t last_prefetch_index = index + 4;
    if (count < 2) return;
    if (index == 0) myco_table_prefetch(table, hashes, count);
    for (size_t i = index > 0 ? last_prefetch_index : 0; i <= last_prefetch_index && i < count; i++)
        myco_table_prefetch_entry(table, hashes[i]);
}
