/* Sequences of elements, as trees of chunks that are replaced, never changed: what a reader or an
 * image holds stays as it is, while the next version shares all but one path with it.
 *
 *     inner   | refs | size | count | level | link | link …    up to MYCO__CHUNK_LINKS
 *     leaf    | refs | size | count | 0     | element | element …    up to MYCO__LEAF_SIZE bytes
 *     element | key size × 2 | value size | key … | value …    a larger one stands alone in its leaf
 *
 * Sizes are numbers of 7 bits a byte, the lowest first. The lowest bit of the first one is free for
 * elements that have a time to live.
 *
 * Only the writer of a domain counts references, so that they need no atomics. Each chunk that a
 * function takes had better have only one: then its links are moved, and not counted anew. */
#ifndef MYCO_STORE_CHUNK_H
#define MYCO_STORE_CHUNK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "store/container.h"

struct myco__slabs;

#define MYCO__CHUNK_LINKS 31
#define MYCO__CHUNK_HEAD  16
#define MYCO__LEAF_SIZE   (1024 - MYCO__CHUNK_HEAD) /* the largest that slabs fit to 8 bytes */

enum myco__order {
    MYCO__BY_PLACE, /* as they were put */
    MYCO__BY_HASH,  /* of the key, then by its bytes */
    MYCO__BY_SCORE, /* the value is one; then by the key's bytes */
    MYCO__BY_KEY,   /* its bytes */
};

struct myco__chunk {
    union {
        uint64_t refs;
        struct myco__chunk *dead; /* the next one that nobody refers to */
    };
    uint32_t size; /* of what follows */
    uint16_t count, level;
};
_Static_assert(sizeof(struct myco__chunk) == MYCO__CHUNK_HEAD, "no padding");

struct myco__link {
    struct myco__chunk *chunk;
    uint64_t rank;        /* of the first element below: its hash, score or first bytes; or 0 */
    uint64_t count, size; /* elements below, and their bytes */
};

/* Where chunks come from, and where they wait to be freed. */
struct myco__chunks {
    struct myco__slabs *slabs;
    struct myco__chunk *dead;
};

static inline const uint8_t *myco__chunk_bytes(const struct myco__chunk *chunk)
{
    return (const uint8_t *)(chunk + 1);
}
static inline const struct myco__link *myco__chunk_links(const struct myco__chunk *chunk)
{
    return (const struct myco__link *)(const void *)(chunk + 1);
}

static inline void myco__chunk_hold(struct myco__chunk *chunk) /* NULL is ignored */
{
    if (chunk != NULL) chunk->refs++;
}
/* One reference less; NULL is ignored. A leaf goes at once, what is larger by free_some. */
void myco__chunk_drop(struct myco__chunks *chunks, struct myco__chunk *chunk);
/* Frees about *budget chunks, counting them down. True once none waits. */
bool myco__chunks_free_some(struct myco__chunks *chunks, size_t *budget);

/* ── Elements as bytes ── read: where the next one begins; NULL: that is none. */
uint8_t *myco__number_write(uint8_t *to, uint64_t number); /* at most 10 bytes */
const uint8_t *myco__number_read(const uint8_t *at, const uint8_t *end, uint64_t *number);
size_t myco__element_size(const struct myco__element *element);
uint8_t *myco__element_write(uint8_t *to, const struct myco__element *element);
const uint8_t *myco__element_read(
    const uint8_t *at, const uint8_t *end, struct myco__element *element);
uint64_t myco__element_rank(enum myco__order order, const struct myco__element *element);

/* ── Trees ── NULL is the empty one. */
uint64_t myco__tree_count(const struct myco__chunk *top);
uint64_t myco__tree_size(const struct myco__chunk *top); /* bytes of the elements */
/* The element at a place that is there. */
void myco__tree_at(const struct myco__chunk *top, uint64_t place, struct myco__element *element);
/* Where an element of that rank and key stands, or would. By place only the key counts. */
bool myco__tree_find(const struct myco__chunk *top, enum myco__order order, uint64_t rank,
    struct myco_slice key, uint64_t *place, struct myco__element *element);
/* From a place on. False: the callback said so. */
bool myco__tree_each(const struct myco__chunk *top, uint64_t from, myco__element_cb cb, void *data);

/* These take *top, and give the next version. ENOMEM: nothing, *top is NULL.
 * splice: an element comes to a place, before what is there, or instead of it. */
int myco__tree_splice(struct myco__chunks *chunks, struct myco__chunk **top, enum myco__order order,
    uint64_t place, bool instead, const struct myco__element *element);
/* cut: `count` elements from a place on go; they are there. */
int myco__tree_cut(struct myco__chunks *chunks, struct myco__chunk **top, enum myco__order order,
    uint64_t place, uint64_t count);

#endif
