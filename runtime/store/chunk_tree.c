/* Trees of chunks: looking, and making the next version.
 *
 * A change goes down one path and comes back with up to three chunks for the one that it took;
 * where links become too many they are shared out, where few are left neighbours join. What is put
 * at either end leaves full chunks behind it: lists and what comes in order take no more than they
 * must. */
#include "base/assert.h"
#include "store/chunk.h"
#include "store/table_internal.h"

#define PIECES_MAX 3

/* Chunks that take the place of one, in order. */
struct pieces {
    struct myco__link links[PIECES_MAX];
    unsigned count;
};

struct work {
    struct myco__chunks *chunks;
    enum myco__order order;
    bool instead, first, last; /* first, last: the element comes to that end of the whole tree */
    const struct myco__element *element;
};

/* ── Looking ─────────────────────────────────────────────────────────────────────────────────── */

static const uint8_t *chunk_end(const struct myco__chunk *leaf)
{
    return myco__chunk_bytes(leaf) + leaf->size;
}

static const uint8_t *element_next(
    const struct myco__chunk *leaf, const uint8_t *at, struct myco__element *element)
{
    at = myco__element_read(at, chunk_end(leaf), element);
    MYCO_ASSERT(at != NULL);
    return at;
}

static const uint8_t *element_skip(
    const struct myco__chunk *leaf, const uint8_t *at, uint64_t count)
{
    struct myco__element element;
    while (count-- > 0) at = element_next(leaf, at, &element);
    return at;
}

uint64_t myco__tree_count(const struct myco__chunk *top)
{
    if (top == NULL || top->level == 0) return top != NULL ? top->count : 0;
    uint64_t count = 0;
    for (unsigned i = 0; i < top->count; i++) count += myco__chunk_links(top)[i].count;
    return count;
}

uint64_t myco__tree_size(const struct myco__chunk *top)
{
    if (top == NULL || top->level == 0) return top != NULL ? top->size : 0;
    uint64_t size = 0;
    for (unsigned i = 0; i < top->count; i++) size += myco__chunk_links(top)[i].size;
    return size;
}

void myco__tree_at(const struct myco__chunk *top, uint64_t place, struct myco__element *element)
{
    while (top->level > 0) {
        const struct myco__link *link = myco__chunk_links(top);
        while (place >= link->count) place -= link++->count;
        top = link->chunk;
    }
    element_next(top, element_skip(top, myco__chunk_bytes(top), place), element);
}

static int compare_keys(struct myco_slice a, struct myco_slice b)
{
    size_t size = a.size < b.size ? a.size : b.size;
    int order = size > 0 ? memcmp(a.data, b.data, size) : 0;
    return order != 0 ? order : (a.size > b.size) - (a.size < b.size);
}

/* Whether the first element below a link stands behind (rank, key). */
static bool begins_behind(const struct myco__link *link, uint64_t rank, struct myco_slice key)
{
    if (link->rank != rank) return link->rank > rank;
    struct myco__element first;
    myco__tree_at(link->chunk, 0, &first);
    return compare_keys(first.key, key) > 0;
}

static bool find_key(const struct myco__chunk *leaf, struct myco_slice key, uint64_t *place,
    struct myco__element *element)
{
    const uint8_t *at = myco__chunk_bytes(leaf);
    for (unsigned i = 0; i < leaf->count; i++) {
        at = element_next(leaf, at, element);
        if (element->key.size != key.size) continue;
        if (key.size > 0 && memcmp(element->key.data, key.data, key.size) != 0) continue;
        *place += i;
        return true;
    }
    return false;
}

/* Elements are hashed only when the key is not there. */
static bool find_in_leaf(const struct myco__chunk *leaf, enum myco__order order, uint64_t rank,
    struct myco_slice key, uint64_t *place, struct myco__element *element)
{
    if (order != MYCO__BY_SCORE && find_key(leaf, key, place, element)) return true;
    if (order == MYCO__BY_PLACE) {
        *place += leaf->count;
        return false;
    }
    const uint8_t *at = myco__chunk_bytes(leaf);
    for (unsigned i = 0; i < leaf->count; i++, ++*place) {
        at = element_next(leaf, at, element);
        uint64_t there = myco__element_rank(order, element);
        int behind = there != rank ? (there > rank ? 1 : -1) : compare_keys(element->key, key);
        if (behind >= 0) return behind == 0;
    }
    return false;
}

bool myco__tree_find(const struct myco__chunk *top, enum myco__order order, uint64_t rank,
    struct myco_slice key, uint64_t *place, struct myco__element *element)
{
    *place = 0;
    while (top != NULL && top->level > 0) {
        const struct myco__link *links = myco__chunk_links(top);
        unsigned low = 0, high = top->count; /* the last that does not begin behind it, or 0 */
        while (high - low > 1) {
            unsigned middle = (low + high) / 2;
            if (begins_behind(&links[middle], rank, key))
                high = middle;
            else
                low = middle;
        }
        for (unsigned i = 0; i < low; i++) *place += links[i].count;
        top = links[low].chunk;
    }
    return top != NULL && find_in_leaf(top, order, rank, key, place, element);
}

bool myco__tree_each(const struct myco__chunk *top, uint64_t from, myco__element_cb cb, void *data)
{
    if (top == NULL) return true;
    if (top->level > 0) {
        const struct myco__link *links = myco__chunk_links(top);
        for (unsigned i = 0; i < top->count; i++) {
            if (from >= links[i].count) {
                from -= links[i].count;
                continue;
            }
            if (!myco__tree_each(links[i].chunk, from, cb, data)) return false;
            from = 0;
        }
        return true;
    }
    if (from >= top->count) return true;
    const uint8_t *at = element_skip(top, myco__chunk_bytes(top), from);
    for (uint64_t i = from; i < top->count; i++) {
        struct myco__element element;
        at = element_next(top, at, &element);
        if (!cb(&element, data)) return false;
    }
    return true;
}

/* ── Making chunks ───────────────────────────────────────────────────────────────────────────── */

static struct myco__chunk *chunk_new(struct myco__chunks *chunks, size_t size, uint64_t count)
{
    struct myco__chunk *chunk = myco__slabs_alloc(chunks->slabs, sizeof(*chunk) + size);
    if (chunk == NULL) return NULL;
    *chunk = (struct myco__chunk){.refs = 1, .size = (uint32_t)size, .count = (uint16_t)count};
    return chunk;
}

static struct myco__link link_to(enum myco__order order, struct myco__chunk *chunk)
{
    struct myco__link link = {
        .chunk = chunk, .count = myco__tree_count(chunk), .size = myco__tree_size(chunk)};
    if (order == MYCO__BY_PLACE) return link;
    if (chunk->level > 0) {
        link.rank = myco__chunk_links(chunk)->rank;
    } else {
        struct myco__element first;
        element_next(chunk, myco__chunk_bytes(chunk), &first);
        link.rank = myco__element_rank(order, &first);
    }
    return link;
}

/* Bytes of whole elements. */
struct run {
    const uint8_t *bytes;
    size_t size;
    uint64_t count;
};

/* A leaf of what stands before the element, the element (NULL: none), and what stands behind it.
 * Nothing of all that is no piece. */
static int add_leaf(struct work *work, struct run before, const struct myco__element *element,
    struct run behind, struct pieces *pieces)
{
    size_t size = before.size + behind.size + (element ? myco__element_size(element) : 0);
    uint64_t count = before.count + behind.count + (element != NULL);
    if (count == 0) return 0;
    struct myco__chunk *leaf = chunk_new(work->chunks, size, count);
    if (leaf == NULL) return MYCO_ENOMEM;
    uint8_t *to = (uint8_t *)(leaf + 1);
    memcpy(to, before.bytes, before.size);
    to += before.size;
    if (element != NULL) to = myco__element_write(to, element);
    memcpy(to, behind.bytes, behind.size);
    pieces->links[pieces->count++] = link_to(work->order, leaf);
    return 0;
}

/* Takes a chunk: its links are the caller's now. */
static unsigned links_take(
    struct myco__chunks *chunks, struct myco__chunk *chunk, struct myco__link *links)
{
    unsigned count = chunk->count;
    memcpy(links, myco__chunk_links(chunk), count * sizeof(*links));
    if (chunk->refs == 1) {
        myco__slabs_free(chunks->slabs, chunk, sizeof(*chunk) + chunk->size);
        return count;
    }
    chunk->refs--;
    for (unsigned i = 0; i < count; i++) links[i].chunk->refs++;
    return count;
}

static void links_drop(struct myco__chunks *chunks, const struct myco__link *links, unsigned count)
{
    for (unsigned i = 0; i < count; i++) myco__chunk_drop(chunks, links[i].chunk);
}

/* Takes the links, also when there is no memory. */
static int add_inner(struct work *work, const struct myco__link *links, unsigned count,
    unsigned level, struct pieces *pieces)
{
    if (count == 0) return 0;
    struct myco__chunk *chunk = chunk_new(work->chunks, count * sizeof(*links), count);
    if (chunk == NULL) {
        links_drop(work->chunks, links, count);
        return MYCO_ENOMEM;
    }
    chunk->level = (uint16_t)level;
    memcpy(chunk + 1, links, count * sizeof(*links));
    pieces->links[pieces->count++] = link_to(work->order, chunk);
    return 0;
}

/* The same for as many as a change can leave. */
static int share_out(struct work *work, const struct myco__link *links, unsigned count,
    unsigned level, struct pieces *pieces)
{
    unsigned left = count;
    if (count > MYCO__CHUNK_LINKS) {
        left = count / 2;
        if (work->first) left = count - MYCO__CHUNK_LINKS;
        if (work->last) left = MYCO__CHUNK_LINKS;
    }
    int rc = add_inner(work, links, left, level, pieces);
    if (rc != 0)
        links_drop(work->chunks, links + left, count - left);
    else
        rc = add_inner(work, links + left, count - left, level, pieces);
    if (rc != 0) {
        links_drop(work->chunks, pieces->links, pieces->count);
        pieces->count = 0;
    }
    return rc;
}

/* ── Joining ─────────────────────────────────────────────────────────────────────────────────── */

static bool may_join(const struct myco__chunk *a, const struct myco__chunk *b)
{
    if (a->level > 0) return a->count + b->count <= MYCO__CHUNK_LINKS / 2;
    return a->size + b->size <= MYCO__LEAF_SIZE / 2;
}

static struct run run_of(const struct myco__chunk *leaf)
{
    return (struct run){myco__chunk_bytes(leaf), leaf->size, leaf->count};
}

/* Makes one of links[0] and links[1]. No memory: they stay two. */
static bool join(struct work *work, struct myco__link *links)
{
    struct myco__chunk *a = links[0].chunk, *b = links[1].chunk;
    struct pieces pieces = {.count = 0};
    if (!may_join(a, b)) return false;
    if (a->level == 0) {
        if (add_leaf(work, run_of(a), NULL, run_of(b), &pieces) != 0) return false;
        links_drop(work->chunks, links, 2);
    } else {
        size_t size = (a->count + b->count) * sizeof(*links);
        struct myco__chunk *both = chunk_new(work->chunks, size, (uint64_t)a->count + b->count);
        if (both == NULL) return false;
        struct myco__link *to = (struct myco__link *)(void *)(both + 1);
        both->level = a->level;
        unsigned count = links_take(work->chunks, a, to);
        links_take(work->chunks, b, to + count);
        pieces.links[0] = link_to(work->order, both);
    }
    links[0] = pieces.links[0];
    return true;
}

/* The chunk at `at` may have become small: it joins a neighbour. How many are left. */
static unsigned join_near(struct work *work, struct myco__link *links, unsigned count, unsigned at)
{
    if (at > 0) at--;
    for (unsigned tries = 2; tries > 0 && at + 1 < count; tries--) {
        if (!join(work, &links[at])) {
            at++;
            continue;
        }
        count--;
        memmove(&links[at + 1], &links[at + 2], (count - at - 1) * sizeof(*links));
    }
    return count;
}

/* ── One element ─────────────────────────────────────────────────────────────────────────────── */

/* Two leaves of about the same size, if each fits. */
static int halve(struct work *work, struct run before, struct run behind, struct pieces *pieces)
{
    uint8_t bytes[2 * MYCO__LEAF_SIZE];
    struct myco__element element;
    memcpy(bytes, before.bytes, before.size);
    uint8_t *end = myco__element_write(bytes + before.size, work->element);
    memcpy(end, behind.bytes, behind.size);
    end += behind.size;
    size_t size = (size_t)(end - bytes);
    struct run left = {bytes, 0, 0}, none = {bytes, 0, 0};
    for (;;) {
        const uint8_t *next = myco__element_read(bytes + left.size, end, &element);
        if ((size_t)(next - bytes) > size / 2) break;
        left.size = (size_t)(next - bytes);
        left.count++;
    }
    uint64_t count = before.count + 1 + behind.count;
    struct run right = {bytes + left.size, size - left.size, count - left.count};
    if (left.count == 0 || right.size > MYCO__LEAF_SIZE) return MYCO_ETOOBIG;
    int rc = add_leaf(work, left, NULL, none, pieces);
    return rc == 0 ? add_leaf(work, none, NULL, right, pieces) : rc;
}

/* `leaf` NULL: of an empty tree. */
static int splice_leaf(
    struct work *work, struct myco__chunk *leaf, uint64_t place, struct pieces *pieces)
{
    static const uint8_t nothing[1];
    struct run before = {nothing, 0, 0}, behind = before, none = before;
    if (leaf != NULL) {
        const uint8_t *cut = element_skip(leaf, myco__chunk_bytes(leaf), place);
        const uint8_t *rest = element_skip(leaf, cut, work->instead);
        before =
            (struct run){myco__chunk_bytes(leaf), (size_t)(cut - myco__chunk_bytes(leaf)), place};
        behind = (struct run){
            rest, (size_t)(chunk_end(leaf) - rest), leaf->count - place - work->instead};
    }
    size_t size = myco__element_size(work->element), all = before.size + size + behind.size;
    bool apart = size > MYCO__LEAF_SIZE || before.size + behind.size > MYCO__LEAF_SIZE ||
                 work->first || work->last;
    int rc = MYCO_ETOOBIG;
    if (all <= MYCO__LEAF_SIZE || before.count + behind.count == 0)
        rc = add_leaf(work, before, work->element, behind, pieces);
    else if (!apart)
        rc = halve(work, before, behind, pieces);
    if (rc == MYCO_ETOOBIG) {
        rc = add_leaf(work, before, NULL, none, pieces);
        if (rc == 0) rc = add_leaf(work, none, work->element, none, pieces);
        if (rc == 0) rc = add_leaf(work, none, NULL, behind, pieces);
    }
    myco__chunk_drop(work->chunks, leaf);
    if (rc == 0) return 0;
    links_drop(work->chunks, pieces->links, pieces->count);
    pieces->count = 0;
    return rc;
}

static int splice(
    struct work *work, struct myco__chunk *chunk, uint64_t place, struct pieces *given)
{
    if (chunk == NULL || chunk->level == 0) return splice_leaf(work, chunk, place, given);
    struct myco__link links[MYCO__CHUNK_LINKS + PIECES_MAX];
    unsigned level = chunk->level, count = links_take(work->chunks, chunk, links), at = 0;
    while (at + 1 < count && place >= links[at].count) place -= links[at++].count;
    struct pieces pieces = {.count = 0};
    int rc = splice(work, links[at].chunk, place, &pieces);
    unsigned behind = count - at - 1;
    if (rc != 0) {
        links_drop(work->chunks, links, at);
        links_drop(work->chunks, &links[at + 1], behind);
        return rc;
    }
    memmove(&links[at + pieces.count], &links[at + 1], behind * sizeof(*links));
    memcpy(&links[at], pieces.links, pieces.count * sizeof(*links));
    count += pieces.count - 1;
    if (work->instead) count = join_near(work, links, count, at);
    return share_out(work, links, count, level, given);
}

/* A tree of the pieces that its top became. */
static int crown(struct work *work, struct pieces *pieces, struct myco__chunk **top)
{
    struct pieces one = {.count = 0};
    *top = NULL;
    if (pieces->count > 1) {
        unsigned level = pieces->links[0].chunk->level + 1u;
        int rc = add_inner(work, pieces->links, pieces->count, level, &one);
        if (rc != 0) return rc;
        pieces = &one;
    }
    if (pieces->count == 0) return 0;
    *top = pieces->links[0].chunk;
    while ((*top)->level > 0 && (*top)->count == 1) {
        struct myco__link only[MYCO__CHUNK_LINKS];
        links_take(work->chunks, *top, only);
        *top = only[0].chunk;
    }
    return 0;
}

int myco__tree_splice(struct myco__chunks *chunks, struct myco__chunk **top, enum myco__order order,
    uint64_t place, bool instead, const struct myco__element *element)
{
    struct work work = {.chunks = chunks, .order = order, .instead = instead, .element = element};
    struct pieces pieces = {.count = 0};
    work.first = !instead && place == 0;
    work.last = !instead && place == myco__tree_count(*top);
    int rc = splice(&work, *top, place, &pieces);
    *top = NULL;
    return rc != 0 ? rc : crown(&work, &pieces, top);
}

/* ── Many elements go ────────────────────────────────────────────────────────────────────────── */

/* `count` elements of the chunk from `place` on, at most all that are behind it. */
static int cut(struct work *work, struct myco__chunk *chunk, uint64_t place, uint64_t cut_count,
    struct pieces *given)
{
    if (chunk->level == 0) {
        const uint8_t *from = myco__chunk_bytes(chunk);
        const uint8_t *begin = element_skip(chunk, from, place);
        const uint8_t *rest = element_skip(chunk, begin, cut_count);
        struct run before = {from, (size_t)(begin - from), place};
        struct run behind = {
            rest, (size_t)(chunk_end(chunk) - rest), chunk->count - place - cut_count};
        int rc = add_leaf(work, before, NULL, behind, given);
        myco__chunk_drop(work->chunks, chunk);
        return rc;
    }
    struct myco__link links[MYCO__CHUNK_LINKS];
    unsigned level = chunk->level, count = links_take(work->chunks, chunk, links), kept = 0;
    unsigned seam = 0;
    int rc = 0;
    for (unsigned i = 0; i < count; i++) {
        uint64_t there = links[i].count, skipped = place < there ? place : there;
        uint64_t gone = cut_count < there - skipped ? cut_count : there - skipped;
        place -= skipped;
        cut_count -= gone;
        struct pieces pieces = {.count = 0};
        if (gone == 0) {
            links[kept++] = links[i];
            continue;
        }
        seam = kept;
        if (gone == there || rc != 0)
            myco__chunk_drop(work->chunks, links[i].chunk);
        else
            rc = cut(work, links[i].chunk, skipped, gone, &pieces);
        if (pieces.count > 0) links[kept++] = pieces.links[0];
    }
    if (rc != 0) {
        links_drop(work->chunks, links, kept);
        return rc;
    }
    return add_inner(work, links, join_near(work, links, kept, seam), level, given);
}

int myco__tree_cut(struct myco__chunks *chunks, struct myco__chunk **top, enum myco__order order,
    uint64_t place, uint64_t count)
{
    struct work work = {.chunks = chunks, .order = order};
    struct pieces pieces = {.count = 0};
    if (count == 0) return 0;
    int rc = cut(&work, *top, place, count, &pieces);
    *top = NULL;
    return rc != 0 ? rc : crown(&work, &pieces, top);
}
