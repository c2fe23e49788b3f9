/* Allocates and frees B-tree chunks, and encodes their elements. See btree.h. */
#include "store/btree.h"

#include "base/hash.h"
#include "platform/bytes.h"
#include "store/table_internal.h"

#define SIZE_STEP 128 /* Chunk sizes are multiples of this, so that they share few slabs. */
#if defined(__SANITIZE_ADDRESS__)
#define SPARE_CHUNKS_MAX 0 /* Lets the sanitizer detect every use after free. */
#else
#define SPARE_CHUNKS_MAX 8
#endif
#define FREE_BUDGET_PER_ALLOC (2 * MYCO__CHUNK_LINKS_MAX)

size_t myco__chunk_capacity(size_t size)
{
    if (size > MYCO__LEAF_SIZE) return size;
    return (MYCO__CHUNK_HEADER_SIZE + size + SIZE_STEP - 1) / SIZE_STEP * SIZE_STEP -
           MYCO__CHUNK_HEADER_SIZE;
}

struct myco__chunk *myco__chunk_new(struct myco__chunk_pool *pool, size_t size, unsigned level)
{
    size_t capacity = myco__chunk_capacity(size), budget = FREE_BUDGET_PER_ALLOC + size / SIZE_STEP;
    if (pool->garbage != NULL) myco__chunks_free_garbage(pool, &budget);
    size_t size_class = capacity / SIZE_STEP;
    struct myco__chunk *chunk = capacity <= MYCO__LEAF_SIZE ? pool->spares[size_class] : NULL;
    if (chunk != NULL) {
        pool->spares[size_class] = chunk->next_garbage;
        pool->spare_counts[size_class]--;
    } else {
        chunk = myco__slabs_alloc(pool->slabs, sizeof(*chunk) + capacity);
    }
    if (chunk == NULL) return NULL;
    *chunk =
        (struct myco__chunk){.refs = 1, .capacity = (uint32_t)capacity, .level = (uint8_t)level};
    return chunk;
}

void myco__chunk_free(struct myco__chunk_pool *pool, struct myco__chunk *chunk)
{
    size_t size_class = chunk->capacity / SIZE_STEP;
    if (chunk->is_packed || chunk->capacity > MYCO__LEAF_SIZE ||
        pool->spare_counts[size_class] == SPARE_CHUNKS_MAX) {
        myco__slabs_free(pool->slabs, chunk, sizeof(*chunk) + chunk->capacity);
        return;
    }
    chunk->next_garbage = pool->spares[size_class];
    pool->spares[size_class] = chunk;
    pool->spare_counts[size_class]++;
}

void myco__chunks_free_spares(struct myco__chunk_pool *pool)
{
    for (size_t size_class = 0; size_class < MYCO__CHUNK_SIZE_CLASSES; size_class++) {
        for (; pool->spare_counts[size_class] > 0; pool->spare_counts[size_class]--) {
            struct myco__chunk *chunk = pool->spares[size_class];
            pool->spares[size_class] = chunk->next_garbage;
            myco__slabs_free(pool->slabs, chunk, sizeof(*chunk) + chunk->capacity);
        }
    }
}

void myco__chunk_unref(struct myco__chunk_pool *pool, struct myco__chunk *chunk)
{
    if (chunk == NULL || --chunk->refs > 0) return;
    if (chunk->level == 0) {
        myco__chunk_free(pool, chunk);
        return;
    }
    chunk->next_garbage = pool->garbage;
    pool->garbage = chunk;
}

bool myco__chunks_free_garbage(struct myco__chunk_pool *pool, size_t *budget)
{
    while (pool->garbage != NULL) {
        if (*budget == 0) return false;
        struct myco__chunk *chunk = pool->garbage;
        const struct myco__tree_link *links = myco__chunk_links(chunk);
        pool->garbage = chunk->next_garbage;
        for (unsigned i = 0; i < chunk->item_count; i++) __builtin_prefetch(links[i].chunk, 1);
        for (unsigned i = 0; i < chunk->item_count; i++) {
            myco__chunk_unref(pool, links[i].chunk);
            myco__slabs_charge_budget(pool->slabs, budget);
        }
        myco__chunk_free(pool, chunk);
    }
    return true;
}

bool myco__tree_compact(struct myco__chunk_pool *pool, struct myco__tree_link *tree,
    uint64_t *position, size_t *budget, size_t *moved)
{
    struct myco__chunk *chunk = tree->chunk;
    if (chunk == NULL) return true;
    size_t chunk_size = sizeof(*chunk) + chunk->capacity;
    bool should_move =
        chunk->refs == 1 && myco__slabs_is_evacuating(pool->slabs, chunk, chunk_size);
    struct myco__chunk *copy = should_move ? myco__slabs_alloc(pool->slabs, chunk_size) : NULL;
    if (copy != NULL) {
        tree->chunk = memcpy(copy, chunk, sizeof(*chunk) + chunk->size);
        myco__slabs_free(pool->slabs, chunk, chunk_size);
        chunk = copy;
        ++*moved;
    }
    *budget -= *budget > 0;
    uint64_t child_start = 0;
    for (unsigned i = 0; chunk->level > 0 && i < chunk->item_count; i++) {
        struct myco__tree_link *link = &myco__chunk_links(chunk)[i];
        uint64_t child_position = *position > child_start ? *position - child_start : 0;
        if (child_position < link->count) {
            bool complete = myco__tree_compact(pool, link, &child_position, budget, moved);
            *position = child_start + (complete ? link->count : child_position);
            if (!complete || (*budget == 0 && i + 1u < chunk->item_count)) return false;
        }
        child_start += link->count;
    }
    return true;
}

static size_t varint_size(uint64_t number)
{
    size_t size = 1;
    for (; number >= 0x80; number >>= 7) size++;
    return size;
}

size_t myco__element_size(const struct myco__element *element)
{
    size_t header_size = varint_size(element->key.size * 2) + varint_size(element->value.size);
    return header_size + element->key.size + element->value.size;
}

uint8_t *myco__element_write(uint8_t *to, const struct myco__element *element)
{
    to = myco__varint_encode(to, element->key.size * 2);
    to = myco__varint_encode(to, element->value.size);
    if (element->key.size > 0) memcpy(to, element->key.data, element->key.size);
    to += element->key.size;
    if (element->value.size > 0) memcpy(to, element->value.data, element->value.size);
    return to + element->value.size;
}

const uint8_t *myco__element_read(
    const uint8_t *pos, const uint8_t *end, struct myco__element *element)
{
    uint64_t key_size = 0, value_size = 0;
    pos = myco__varint_decode(pos, end, &key_size);
    if (pos != NULL) pos = myco__varint_decode(pos, end, &value_size);
    if (pos == NULL || (key_size & 1) != 0) return NULL;
    key_size /= 2;
    size_t bytes_left = (size_t)(end - pos);
    if (key_size > bytes_left || value_size > bytes_left - key_size) return NULL;
    element->key = myco_bytes(pos, key_size);
    element->value = myco_bytes(pos + key_size, value_size);
    return pos + key_size + value_size;
}

size_t myco__element_compact_size(const struct myco__element *element)
{
    return myco__element_size(element) - (element->value.size == 0);
}

uint8_t *myco__element_write_compact(uint8_t *to, const struct myco__element *element)
{
    if (element->value.size > 0) return myco__element_write(to, element);
    to = myco__varint_encode(to, element->key.size * 2 + 1);
    if (element->key.size > 0) memcpy(to, element->key.data, element->key.size);
    return to + element->key.size;
}

/* Maps a score to an unsigned number with the same order. 0.0 and -0.0 are equal. */
static uint64_t score_sort_key(struct myco_slice value)
{
    double score = myco_score_decode(value);
    uint64_t bits, sign = UINT64_C(1) << 63;
    if (score == 0) return sign;
    memcpy(&bits, &score, sizeof(bits));
    return (bits & sign) != 0 ? ~bits : bits | sign;
}

/* Returns the key's first 8 bytes as a number with the same order. */
static uint64_t key_prefix_as_number(struct myco_slice key)
{
    const uint8_t *bytes = key.data;
    uint64_t key_prefix = 0;
    if (key.size >= sizeof(key_prefix)) {
        memcpy(&key_prefix, bytes, sizeof(key_prefix));
        return myco_be64(key_prefix);
    }
    for (size_t i = 0; i < sizeof(key_prefix); i++)
        key_prefix = key_prefix << 8 | (i < key.size ? bytes[i] : 0);
    return key_prefix;
}

uint64_t myco__element_rank(enum myco__tree_order order, const struct myco__element *element)
{
    if (order == MYCO__BY_POSITION) return 0;
    if (order == MYCO__BY_SCORE) return score_sort_key(element->value);
    if (order == MYCO__BY_KEY) return key_prefix_as_number(element->key);
    return myco_hash(element->key.data, element->key.size);
}
