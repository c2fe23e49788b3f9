/* The next version of a container: edits are read, and applied one after the other.
 *
 * Hashes and sets that fit into one chunk have their elements as they came; sorted sets are found
 * by their scores, and a look at all members of one chunk is cheap. What grows beyond that is
 * spread, and stays so: the first two are ordered by hash from then on, the third gets a second
 * tree, from member to score. When that happens follows from the elements alone, so that each copy
 * has the same order. Lists and streams have one order at any size. */
#include <math.h>

#include "base/assert.h"
#include "store/container_internal.h"
#include "store/table_internal.h"

struct edit {
    enum myco__edit what;
    int64_t place;
    uint64_t count;
    struct myco__element element;
    size_t size; /* of the element */
};

/* ── Reading edits ───────────────────────────────────────────────────────────────────────────── */

static const uint8_t *read_place(const uint8_t *at, const uint8_t *end, int64_t *place)
{
    uint64_t number;
    at = myco__number_read(at, end, &number);
    if (at != NULL) *place = (int64_t)((number >> 1) ^ (0 - (number & 1)));
    return at;
}

/* NULL: none stands there. */
static const uint8_t *read_edit(const uint8_t *at, const uint8_t *end, struct edit *edit)
{
    *edit = (struct edit){.what = (enum myco__edit)at[0]};
    at++;
    bool placed = edit->what >= MYCO__EDIT_INSERT && edit->what <= MYCO__EDIT_REMOVE;
    if (placed) at = read_place(at, end, &edit->place);
    bool bare = edit->what == MYCO__EDIT_SPREAD || edit->what == MYCO__EDIT_CLEAR;
    if (at == NULL || bare) return at;
    if (edit->what == MYCO__EDIT_REMOVE) return myco__number_read(at, end, &edit->count);
    const uint8_t *next = myco__element_read(at, end, &edit->element);
    edit->size = next != NULL ? (size_t)(next - at) : 0;
    return next;
}

static bool element_fits(enum myco_type type, const struct edit *edit)
{
    const struct myco__element *element = &edit->element;
    if (element->key.size > MYCO_VALUE_SIZE_MAX || element->value.size > MYCO_VALUE_SIZE_MAX)
        return false;
    if (type == MYCO_TYPE_LIST) return element->key.size == 0;
    if (edit->what == MYCO__EDIT_DROP || type == MYCO_TYPE_SET) return element->value.size == 0;
    if (type != MYCO_TYPE_SORTED) return true;
    return element->value.size == MYCO_SCORE_SIZE && !isnan(myco_score_of(element->value));
}

static bool edit_fits(enum myco_type type, const struct edit *edit)
{
    bool list = type == MYCO_TYPE_LIST, stream = type == MYCO_TYPE_STREAM;
    switch (edit->what) {
    case MYCO__EDIT_PUT:
    case MYCO__EDIT_DROP: return !list && element_fits(type, edit);
    case MYCO__EDIT_INSERT:
    case MYCO__EDIT_SET: return list && element_fits(type, edit);
    case MYCO__EDIT_REMOVE: return list || stream || type == MYCO_TYPE_SORTED;
    case MYCO__EDIT_SPREAD: return !list && !stream;
    case MYCO__EDIT_CLEAR: return true;
    }
    return false;
}

bool myco_edits_right(struct myco_slice edits)
{
    const uint8_t *at = edits.data, *end = at + edits.size;
    if (edits.size == 0 || *at < MYCO_TYPE_HASH || *at > MYCO_TYPE_STREAM) return false;
    enum myco_type type = (enum myco_type)at[0];
    at++;
    while (at < end) {
        struct edit edit;
        at = read_edit(at, end, &edit);
        if (at == NULL || !edit_fits(type, &edit)) return false;
    }
    return true;
}

/* ── Elements with keys ──────────────────────────────────────────────────────────────────────── */

static enum myco__order order_of(const struct myco_container *container)
{
    return container->type == MYCO_TYPE_SORTED ? MYCO__BY_SCORE : myco__order_of_keys(container);
}

static int put_in_order(struct myco__chunks *chunks, struct myco__chunk **tree,
    enum myco__order order, const struct myco__element *element)
{
    struct myco__element former;
    uint64_t place, rank = myco__element_rank(order, element);
    bool there = myco__tree_find(*tree, order, rank, element->key, &place, &former);
    return myco__tree_splice(chunks, tree, order, place, there, element);
}

struct spreading {
    struct myco__chunks *chunks;
    struct myco__chunk *tree;
    int rc;
};

static bool spread_one(const struct myco__element *element, void *data)
{
    struct spreading *spreading = data;
    spreading->rc = put_in_order(spreading->chunks, &spreading->tree, MYCO__BY_HASH, element);
    return spreading->rc == 0;
}

static int spread(struct myco__chunks *chunks, struct myco_container *container)
{
    struct spreading spreading = {.chunks = chunks};
    if (container->spread) return 0;
    container->spread = true;
    myco__tree_each(container->tree, 0, spread_one, &spreading);
    if (container->type == MYCO_TYPE_SORTED) {
        container->members = spreading.tree;
    } else {
        myco__chunk_drop(chunks, container->tree);
        container->tree = spreading.tree;
    }
    return spreading.rc;
}

static int cut_one(struct myco__chunks *chunks, struct myco__chunk **tree, enum myco__order order,
    const struct myco__element *element)
{
    struct myco__element there;
    uint64_t place, rank = myco__element_rank(order, element);
    bool found = myco__tree_find(*tree, order, rank, element->key, &place, &there);
    MYCO_ASSERT(found);
    return myco__tree_cut(chunks, tree, order, place, 1);
}

/* Where it stands in a sorted set changes with its score. */
static int put_sorted(struct myco__chunks *chunks, struct myco_container *container,
    const struct myco__element *element, const struct myco__element *former)
{
    int rc = 0;
    if (former != NULL) rc = cut_one(chunks, &container->tree, MYCO__BY_SCORE, former);
    if (rc == 0) rc = put_in_order(chunks, &container->tree, MYCO__BY_SCORE, element);
    if (rc != 0 || !container->spread) return rc;
    return put_in_order(chunks, &container->members, MYCO__BY_HASH, element);
}

static int put(
    struct myco__chunks *chunks, struct myco_container *container, const struct edit *edit)
{
    const struct myco__element *element = &edit->element;
    bool sorted = container->type == MYCO_TYPE_SORTED;
    enum myco__order order = order_of(container);
    struct myco__element former;
    uint64_t place, rank = sorted ? 0 : myco__element_rank(order, element);
    bool there = sorted
                     ? myco_container_find(container, element->key, &former, NULL)
                     : myco__tree_find(container->tree, order, rank, element->key, &place, &former);
    size_t size = there ? myco__element_size(&former) : 0;
    bool may_spread = !container->spread && container->type != MYCO_TYPE_STREAM;
    if (may_spread && container->size - size + edit->size > MYCO__LEAF_SIZE) {
        int rc = spread(chunks, container);
        return rc != 0 ? rc : put(chunks, container, edit);
    }
    if (sorted) return put_sorted(chunks, container, element, there ? &former : NULL);
    return myco__tree_splice(chunks, &container->tree, order, place, there, element);
}

static int drop(
    struct myco__chunks *chunks, struct myco_container *container, const struct edit *edit)
{
    struct myco__element former;
    if (!myco_container_find(container, edit->element.key, &former, NULL)) return 0;
    /* what it shows lies in one of the trees: that one last */
    struct myco__chunk **shown = container->members ? &container->members : &container->tree;
    if (container->members != NULL) {
        int rc = cut_one(chunks, &container->tree, MYCO__BY_SCORE, &former);
        if (rc != 0) return rc;
    }
    return cut_one(chunks, shown, myco__order_of_keys(container), &former);
}

/* ── Places ──────────────────────────────────────────────────────────────────────────────────── */

/* -1 is the last of `count`; beyond the ends are the ends. */
static uint64_t place_of(int64_t place, uint64_t count)
{
    uint64_t back = place < 0 ? 0 - (uint64_t)place : 0;
    if (place < 0) return back < count ? count - back : 0;
    return (uint64_t)place < count ? (uint64_t)place : count;
}

static int insert(
    struct myco__chunks *chunks, struct myco_container *container, const struct edit *edit)
{
    uint64_t place = place_of(edit->place, container->count + 1);
    if (place > container->count) place = container->count;
    return myco__tree_splice(
        chunks, &container->tree, MYCO__BY_PLACE, place, false, &edit->element);
}

static int set(
    struct myco__chunks *chunks, struct myco_container *container, const struct edit *edit)
{
    uint64_t place = place_of(edit->place, container->count);
    bool before = edit->place < 0 && 0 - (uint64_t)edit->place > container->count;
    if (before || place >= container->count) return 0;
    return myco__tree_splice(chunks, &container->tree, MYCO__BY_PLACE, place, true, &edit->element);
}

struct removing {
    struct myco__chunks *chunks;
    struct myco__chunk **members;
    uint64_t left;
    int rc;
};

static bool remove_member(const struct myco__element *element, void *data)
{
    struct removing *removing = data;
    removing->rc = cut_one(removing->chunks, removing->members, MYCO__BY_HASH, element);
    return removing->rc == 0 && --removing->left > 0;
}

bool myco_edits_anew(struct myco_slice edits)
{
    return edits.size > 1 && ((const uint8_t *)edits.data)[1] == MYCO__EDIT_CLEAR;
}

/* Which places a REMOVE means. */
static void places_of(const struct edit *edit, uint64_t all, uint64_t *begin, uint64_t *count)
{
    *begin = place_of(edit->place, all);
    *count = edit->count;
    if (edit->place < 0) { /* up to it */
        uint64_t end = 0 - (uint64_t)edit->place > all ? 0 : *begin + 1;
        *begin = end > *count ? end - *count : 0;
        *count = end - *begin;
    }
    if (*count > all - *begin) *count = all - *begin;
}

bool myco_edits_take(const struct myco_container *container, struct myco_slice edits,
    uint64_t *place, uint64_t *count)
{
    const uint8_t *at = (const uint8_t *)edits.data + 1, *end = at + edits.size - 1;
    struct edit edit;
    if (at == end || read_edit(at, end, &edit) != end || edit.what != MYCO__EDIT_REMOVE)
        return false;
    places_of(&edit, container->count, place, count);
    return true;
}

static int cut(
    struct myco__chunks *chunks, struct myco_container *container, const struct edit *edit)
{
    uint64_t begin, count;
    places_of(edit, container->count, &begin, &count);
    if (count == 0) return 0;
    struct removing removing = {chunks, &container->members, count, 0};
    if (container->members != NULL)
        myco__tree_each(container->tree, begin, remove_member, &removing);
    if (removing.rc != 0) return removing.rc;
    return myco__tree_cut(chunks, &container->tree, order_of(container), begin, count);
}

/* ── All of them ─────────────────────────────────────────────────────────────────────────────── */

static void drop_trees(struct myco__chunks *chunks, const struct myco_container *container)
{
    myco__chunk_drop(chunks, container->tree);
    myco__chunk_drop(chunks, container->members);
}

static int apply(
    struct myco__chunks *chunks, struct myco_container *container, const struct edit *edit)
{
    switch (edit->what) {
    case MYCO__EDIT_PUT: return put(chunks, container, edit);
    case MYCO__EDIT_DROP: return drop(chunks, container, edit);
    case MYCO__EDIT_INSERT: return insert(chunks, container, edit);
    case MYCO__EDIT_SET: return set(chunks, container, edit);
    case MYCO__EDIT_REMOVE: return cut(chunks, container, edit);
    case MYCO__EDIT_SPREAD: return spread(chunks, container);
    case MYCO__EDIT_CLEAR:
        drop_trees(chunks, container);
        *container = (struct myco_container){.type = container->type};
        break;
    }
    return 0;
}

/* Takes its trees. */
static int give(struct myco__chunks *chunks, const struct myco_container *container,
    struct myco_container **given)
{
    if (container->count == 0) return 0;
    *given = myco__slabs_alloc(chunks->slabs, sizeof(**given));
    if (*given == NULL) return MYCO_ENOMEM;
    **given = *container;
    (*given)->refs = 1;
    return 0;
}

int myco__container_edit(struct myco__chunks *chunks, const struct myco_container *former,
    struct myco_slice edits, struct myco_container **given)
{
    const uint8_t *at = (const uint8_t *)edits.data + 1, *end = at + edits.size - 1;
    struct myco_container next = {.type = myco_edits_type(edits)};
    int rc = 0;
    *given = NULL;
    if (former != NULL && former->type == next.type) next = *former;
    myco__chunk_hold(next.tree);
    myco__chunk_hold(next.members);
    while (at < end && rc == 0) {
        struct edit edit;
        at = read_edit(at, end, &edit);
        MYCO_ASSERT(at != NULL);
        rc = apply(chunks, &next, &edit);
        next.count = myco__tree_count(next.tree);
        next.size = myco__tree_size(next.tree);
    }
    if (rc == 0) rc = give(chunks, &next, given);
    if (rc != 0) drop_trees(chunks, &next);
    return rc;
}

struct myco_container *myco__container_hold(struct myco_container *container)
{
    if (container != NULL) container->refs++;
    return container;
}

void myco__container_drop(struct myco__chunks *chunks, struct myco_container *container)
{
    if (container == NULL || --container->refs > 0) return;
    drop_trees(chunks, container);
    myco__slabs_free(chunks->slabs, container, sizeof(*container));
}
