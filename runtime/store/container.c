/* What containers are made of, seen from outside: reading them, and writing edits. */
#include "store/container.h"

#include "base/hash.h"
#include "store/container_internal.h"

const char *myco_type_name(unsigned type)
{
    static const char *const names[] = {"string", "hash", "list", "set", "sorted", "stream"};
    return type < sizeof(names) / sizeof(*names) ? names[type] : NULL;
}

void myco_score_bytes(double score, uint8_t bytes[MYCO_SCORE_SIZE])
{
    uint64_t bits;
    memcpy(&bits, &score, sizeof(bits));
    for (unsigned i = 0; i < MYCO_SCORE_SIZE; i++) bytes[i] = (uint8_t)(bits >> (8 * i));
}

double myco_score_of(struct myco_slice value)
{
    struct myco_reader reader = myco_reader(value.data, value.size);
    uint64_t bits = myco_read_u64(&reader);
    double score;
    memcpy(&score, &bits, sizeof(score));
    return score;
}

/* ── Reading ─────────────────────────────────────────────────────────────────────────────────── */

uint64_t myco_container_bytes(const struct myco_container *container)
{
    return container->members != NULL ? 2 * container->size : container->size;
}

bool myco_container_find(const struct myco_container *container, struct myco_slice key,
    struct myco__element *element, uint64_t *place)
{
    struct myco__element wanted = {.key = key};
    uint64_t there;
    if (container->type == MYCO_TYPE_LIST) return false;
    enum myco__order order = myco__order_of_keys(container);
    const struct myco__chunk *tree = container->members ? container->members : container->tree;
    uint64_t rank = myco__element_rank(order, &wanted);
    if (!myco__tree_find(tree, order, rank, key, &there, element)) return false;
    if (place == NULL) return true;
    *place = there;
    if (container->members == NULL) return true;
    rank = myco__element_rank(MYCO__BY_SCORE, element);
    return myco__tree_find(container->tree, MYCO__BY_SCORE, rank, key, place, element);
}

bool myco_container_at(
    const struct myco_container *container, uint64_t place, struct myco__element *element)
{
    if (place >= container->count) return false;
    myco__tree_at(container->tree, place, element);
    return true;
}

static uint64_t rank_of(double score)
{
    uint8_t bytes[MYCO_SCORE_SIZE];
    myco_score_bytes(score, bytes);
    struct myco__element element = {.value = myco_bytes(bytes, sizeof(bytes))};
    return myco__element_rank(MYCO__BY_SCORE, &element);
}

uint64_t myco_container_below(const struct myco_container *container, double score, bool through)
{
    struct myco__element there;
    uint64_t place, rank = rank_of(score) + through;
    struct myco_slice none = {NULL, 0};
    myco__tree_find(container->tree, MYCO__BY_SCORE, rank, none, &place, &there);
    return place;
}

uint64_t myco_container_before(
    const struct myco_container *container, double score, struct myco_slice member, bool through)
{
    struct myco__element there;
    uint64_t place, rank = rank_of(score);
    bool found = myco__tree_find(container->tree, MYCO__BY_SCORE, rank, member, &place, &there);
    return place + (found && through);
}

uint64_t myco_container_lower(const struct myco_container *container, struct myco_slice key)
{
    struct myco__element there = {.key = key};
    uint64_t place, rank = myco__element_rank(MYCO__BY_KEY, &there);
    myco__tree_find(container->tree, MYCO__BY_KEY, rank, key, &place, &there);
    return place;
}

void myco_container_each(
    const struct myco_container *container, uint64_t from, myco__element_cb cb, void *data)
{
    myco__tree_each(container->tree, from, cb, data);
}

uint64_t myco_container_mark(struct myco_slice key)
{
    struct myco__element element = {.key = key};
    return myco__element_rank(MYCO__BY_HASH, &element);
}

bool myco_container_walk(
    const struct myco_container *container, uint64_t from, myco__element_cb cb, void *data)
{
    const struct myco__chunk *tree = container->members ? container->members : container->tree;
    struct myco__element there;
    uint64_t place = 0;
    if (container->spread)
        myco__tree_find(tree, MYCO__BY_HASH, from, myco_bytes(NULL, 0), &place, &there);
    return myco__tree_each(tree, place, cb, data);
}

static bool add_to_digest(const struct myco__element *element, void *data)
{
    uint64_t *digest = data;
    uint64_t key = myco_hash(element->key.data, element->key.size);
    uint64_t value = myco_hash(element->value.data, element->value.size);
    *digest = myco_hash_mix(myco_hash_mix(*digest, key), value);
    return true;
}

uint64_t myco_container_digest(const struct myco_container *container)
{
    if (container == NULL) return 0;
    uint64_t digest = myco_hash_mix(container->type, container->spread);
    myco_container_each(container, 0, add_to_digest, &digest);
    return digest;
}

/* ── Writing edits ──────────────────────────────────────────────────────────────────────────────
 *
 *     u8 type │ edits × (u8 what │ …)
 *
 *     PUT, DROP     element
 *     INSERT, SET   place │ element     a place is a number: 2 × place, or -2 × place - 1 below 0
 *     REMOVE        place │ number
 *     SPREAD                            of a state: what the container once was larger than
 *     CLEAR                             nothing is left */

void myco_number_write(struct myco_buf *edits, uint64_t number)
{
    uint8_t bytes[10];
    myco_buf_bytes(edits, bytes, (size_t)(myco__number_write(bytes, number) - bytes));
}

uint64_t myco_number_read(struct myco_reader *in)
{
    uint64_t number = 0;
    const uint8_t *next = myco__number_read(in->at, in->end, &number);
    if (next == NULL || in->bad) {
        in->bad = true;
        return 0;
    }
    in->at = next;
    return number;
}

bool myco_element_read(struct myco_reader *in, struct myco__element *element)
{
    const uint8_t *next = in->bad ? NULL : myco__element_read(in->at, in->end, element);
    if (next == NULL) return false;
    in->at = next;
    return true;
}

void myco_place_write(struct myco_buf *edits, int64_t place)
{
    myco_number_write(edits, place < 0 ? ~((uint64_t)place << 1) : (uint64_t)place << 1);
}

void myco_element_write(struct myco_buf *edits, const struct myco__element *element)
{
    size_t size = myco__element_size(element);
    if (!myco_buf_reserve(edits, size)) return;
    myco__element_write(edits->data + edits->size, element);
    edits->size += size;
}

void myco_edits_begin(struct myco_buf *edits, enum myco_type type)
{
    myco_buf_u8(edits, (uint8_t)type);
}

void myco_edit_put(struct myco_buf *edits, const struct myco__element *element)
{
    myco_buf_u8(edits, MYCO__EDIT_PUT);
    myco_element_write(edits, element);
}

void myco_edit_drop(struct myco_buf *edits, struct myco_slice key)
{
    struct myco__element element = {.key = key};
    myco_buf_u8(edits, MYCO__EDIT_DROP);
    myco_element_write(edits, &element);
}

static void write_placed(
    struct myco_buf *edits, enum myco__edit what, int64_t place, struct myco_slice value)
{
    struct myco__element element = {.value = value};
    myco_buf_u8(edits, (uint8_t)what);
    myco_place_write(edits, place);
    myco_element_write(edits, &element);
}

void myco_edit_insert(struct myco_buf *edits, int64_t place, struct myco_slice value)
{
    write_placed(edits, MYCO__EDIT_INSERT, place, value);
}

void myco_edit_set(struct myco_buf *edits, int64_t place, struct myco_slice value)
{
    write_placed(edits, MYCO__EDIT_SET, place, value);
}

void myco_edit_clear(struct myco_buf *edits)
{
    myco_buf_u8(edits, MYCO__EDIT_CLEAR);
}

void myco_edit_remove(struct myco_buf *edits, int64_t place, uint64_t count)
{
    myco_buf_u8(edits, MYCO__EDIT_REMOVE);
    myco_place_write(edits, place);
    myco_number_write(edits, count);
}

/* ── A container as edits ────────────────────────────────────────────────────────────────────── */

struct part {
    struct myco_buf *edits;
    enum myco_type type;
    size_t size;
    uint64_t written;
};

static bool write_one(const struct myco__element *element, void *data)
{
    struct part *part = data;
    if (part->type == MYCO_TYPE_LIST)
        myco_edit_insert(part->edits, -1, element->value);
    else
        myco_edit_put(part->edits, element);
    part->written++;
    return part->edits->size < part->size;
}

uint64_t myco_container_write(
    const struct myco_container *container, uint64_t from, size_t size, struct myco_buf *edits)
{
    struct part part = {edits, container->type, edits->size + size, 0};
    myco_edits_begin(edits, container->type);
    if (container->spread && from == 0) myco_buf_u8(edits, MYCO__EDIT_SPREAD);
    myco_container_each(container, from, write_one, &part);
    return from + part.written;
}
