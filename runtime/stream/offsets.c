/* See offsets.h. A set is a B+tree in which each node is itself a set: either a leaf of packed
 * runs, or an array of children in ascending order. No child is empty.
 *
 * Most runs are single offsets that one number describes: in a leaf with `has_values`, the value of
 * an offset that follows its predecessor directly, and otherwise the gap before an offset without a
 * value. The first byte selects the form of a run:
 *
 *     below LARGE      it is that number
 *     below GENERAL    it has the lowest 6 bits of that number, and a varint has the others
 *     otherwise        it has the flags below and the lowest 2 bits of the gap. Varints follow for
 *                      the rest of the gap, for last - first and for the value, as the flags say.
 *
 * The gap of a leaf's first run starts at offset 1, so each leaf can be decoded on its own.
 *
 * store/btree.h cannot replace this tree, because it stores every element. For 200,000 offsets with
 * a gap after each, it takes 9.4 bytes per offset, and this tree 2.1. Without gaps, this tree holds
 * any number of offsets in one run. */
#include "stream/offsets.h"

#include <string.h>

#include "base/array.h"
#include "base/mem.h"
#include "base/varint.h"

#define LEAF_BYTES              148u /* A leaf's size. A lookup decodes half of it on average. */
#define BRANCH_FANOUT           32u
#define ENCODED_RANGE_BYTES_MAX 31u

enum { FORM_LARGE = 160, LARGE_BITS = 6, FORM_GENERAL = FORM_LARGE + (1 << LARGE_BITS) };
enum { GAP_BITS = 2, LONG_GAP = 4, HAS_LENGTH = 8, HAS_VALUE = 16 };

/* A position in a leaf: `run` is the range just decoded, and `pos` points to the next one. */
struct leaf_cursor {
    const uint8_t *pos;
    struct myco_offset_run run;
};

struct range_change {
    struct myco_offset_run run;
    bool is_add;
};

static uint64_t offset_run_length(struct myco_offset_run run)
{
    return run.last + 1 - run.first;
}

static inline uint64_t take_number(const uint8_t **pos)
{
    uint64_t number;
    *pos = myco__varint_decode_trusted(*pos, &number);
    return number;
}

/* Encodes a range and returns its size. `previous` is the last offset of the one before, or 0. */
static inline uint8_t encode_run(
    const struct myco_offsets *leaf, uint8_t *out, uint64_t previous, struct myco_offset_run run)
{
    uint64_t gap = run.first - previous - 1, value = (uintptr_t)run.value;
    uint8_t *write_pos = out + 1;
    if (run.first == run.last && !(leaf->has_values ? gap : value)) {
        uint64_t number = gap | value;
        *out = (uint8_t)(number < FORM_LARGE ? number : FORM_LARGE + number % (1 << LARGE_BITS));
        if (number >= FORM_LARGE) write_pos = myco__varint_encode(write_pos, number >> LARGE_BITS);
        return (uint8_t)(write_pos - out);
    }
    unsigned flags = (gap >> GAP_BITS ? LONG_GAP : 0) | (run.last > run.first ? HAS_LENGTH : 0) |
                     (value ? HAS_VALUE : 0);
    *out = (uint8_t)(FORM_GENERAL + flags + gap % (1 << GAP_BITS));
    if (flags & LONG_GAP) write_pos = myco__varint_encode(write_pos, gap >> GAP_BITS);
    if (flags & HAS_LENGTH) write_pos = myco__varint_encode(write_pos, run.last - run.first);
    if (flags & HAS_VALUE) write_pos = myco__varint_encode(write_pos, value);
    return (uint8_t)(write_pos - out);
}

static inline struct leaf_cursor next_run(
    const struct myco_offsets *leaf, struct leaf_cursor cursor)
{
    const uint8_t *read_pos = cursor.pos;
    uint64_t first_byte = *read_pos++, first = cursor.run.last + 1;
    if (first_byte < FORM_GENERAL) {
        uint64_t number = first_byte < FORM_LARGE
                              ? first_byte
                              : first_byte - FORM_LARGE + (take_number(&read_pos) << LARGE_BITS);
        if (leaf->has_values)
            return (struct leaf_cursor){read_pos, {first, first, (void *)(uintptr_t)number}};
        return (struct leaf_cursor){read_pos, {first + number, first + number, NULL}};
    }
    first_byte -= FORM_GENERAL;
    first += first_byte % (1 << GAP_BITS);
    if (first_byte & LONG_GAP) first += take_number(&read_pos) << GAP_BITS;
    uint64_t last_offset = first_byte & HAS_LENGTH ? first + take_number(&read_pos) : first;
    void *value = first_byte & HAS_VALUE ? (void *)(uintptr_t)take_number(&read_pos) : NULL;
    return (struct leaf_cursor){read_pos, {first, last_offset, value}};
}

/* Returns the position before the first range that ends at or after `offset`, or else before the
 * last range. In the returned cursor's `run`, only `last` is valid. */
static struct leaf_cursor seek_run(const struct myco_offsets *leaf, uint64_t offset)
{
    struct leaf_cursor cursor = {.pos = leaf->bytes + leaf->used_length - leaf->last_run_size};
    cursor.run.last = leaf->last - next_run(leaf, cursor).run.last;
    if (offset > cursor.run.last) return cursor;
    cursor = (struct leaf_cursor){.pos = leaf->bytes};
    for (struct leaf_cursor next; (next = next_run(leaf, cursor)).run.last < offset;) cursor = next;
    return cursor;
}

/* Rounds a size up, in steps that leave nothing unused in the blocks of common allocators. */
static size_t leaf_capacity(size_t size)
{
    return size ? (size + 7) / 16 * 16 + 8 : 0;
}

/* Replaces the bytes from `from` to `to`. The leaf must not become empty. */
static inline void splice_bytes(
    struct myco_offsets *leaf, size_t from, size_t to, const uint8_t *bytes, size_t size)
{
    size_t old_size = leaf->used_length, new_size = old_size - (to - from) + size;
    if (leaf_capacity(new_size) > leaf_capacity(old_size))
        leaf->bytes = myco_realloc(leaf->bytes, leaf_capacity(new_size));
    if (to < old_size) memmove(leaf->bytes + from + size, leaf->bytes + to, old_size - to);
    memcpy(leaf->bytes + from, bytes, size);
    if (leaf_capacity(new_size) < leaf_capacity(old_size))
        leaf->bytes = myco_realloc(leaf->bytes, leaf_capacity(new_size));
    leaf->used_length = (uint16_t)new_size;
}

/* Appends a range of offsets, which must be above all those in the leaf. */
static void append_run(struct myco_offsets *leaf, struct myco_offset_run run)
{
    uint8_t bytes[ENCODED_RANGE_BYTES_MAX];
    size_t write_at = leaf->used_length;
    uint64_t prev_offset = leaf->last;
    leaf->count += offset_run_length(run);
    if (!leaf->used_length) leaf->has_values = run.value != NULL;
    if (leaf->used_length && run.first == prev_offset + 1) {
        struct leaf_cursor before_tail = {.pos = leaf->bytes + write_at - leaf->last_run_size};
        struct myco_offset_run tail = next_run(leaf, before_tail).run;
        if (tail.value == run.value) {
            run.first -= offset_run_length(tail);
            prev_offset -= tail.last;
            write_at -= leaf->last_run_size;
        }
    }
    leaf->run_count += write_at == leaf->used_length;
    leaf->last = run.last;
    leaf->last_run_size = encode_run(leaf, bytes, prev_offset, run);
    splice_bytes(leaf, write_at, leaf->used_length, bytes, leaf->last_run_size);
}

/* The ranges that replace the existing ones that an addition or removal overlaps or adjoins. */
struct replacement_runs {
    struct myco_offset_run runs[3];
    unsigned run_count;
};

static void push_run(struct replacement_runs *replacement, struct myco_offset_run run)
{
    struct myco_offset_run *end = replacement->runs + replacement->run_count;
    if (replacement->run_count && end[-1].last + 1 == run.first && end[-1].value == run.value)
        end[-1].last = run.last;
    else
        replacement->runs[replacement->run_count++] = run;
}

static void find_last_run(struct myco_offsets *leaf)
{
    for (struct leaf_cursor cursor = {.pos = leaf->bytes};
         cursor.pos < leaf->bytes + leaf->used_length; cursor = next_run(leaf, cursor))
        leaf->last_run_size = (uint8_t)(leaf->bytes + leaf->used_length - cursor.pos);
}

/* Replaces the ranges from `begin` to `end`. The caller has subtracted them from the counts. */
static void replace_runs(struct myco_offsets *leaf, struct leaf_cursor begin,
    struct leaf_cursor end, const struct replacement_runs *replacement)
{
    uint8_t bytes[3 * ENCODED_RANGE_BYTES_MAX], tail = 0;
    size_t from_byte = (size_t)(begin.pos - leaf->bytes), to = (size_t)(end.pos - leaf->bytes),
           size = 0;
    uint64_t prev_offset = begin.run.last;
    bool reaches_end = to == leaf->used_length;
    for (unsigned i = 0; i < replacement->run_count; i++) {
        tail = encode_run(leaf, bytes + size, prev_offset, replacement->runs[i]);
        size += tail;
        prev_offset = replacement->runs[i].last;
        leaf->count += offset_run_length(replacement->runs[i]);
        leaf->run_count++;
    }
    if (!leaf->run_count) {
        myco_offsets_free(leaf);
        return;
    }
    splice_bytes(leaf, from_byte, to, bytes, size);
    if (!reaches_end) return;
    leaf->last = prev_offset;
    leaf->last_run_size = tail;
    if (!tail) find_last_run(leaf);
}

/* Applies a change to a leaf. Starts are delta-encoded, so the next range is re-encoded too. */
static void change_leaf(struct myco_offsets *leaf, const struct range_change *change)
{
    uint64_t first_offset = change->run.first, last = change->run.last;
    if (first_offset > leaf->last) {
        if (change->is_add) append_run(leaf, change->run);
        return;
    }
    struct replacement_runs replacement;
    struct leaf_cursor begin = seek_run(leaf, first_offset - change->is_add), end = begin;
    if (!change->is_add && next_run(leaf, begin).run.first > last) return;
    replacement.run_count = 0;
    do {
        end = next_run(leaf, end);
        struct myco_offset_run run = end.run;
        leaf->count -= offset_run_length(run);
        leaf->run_count--;
        if (run.last >= first_offset) run.last = first_offset - 1;
        if (run.first < first_offset) push_run(&replacement, run);
    } while (end.run.last <= last && end.run.last < leaf->last);
    if (change->is_add) push_run(&replacement, change->run);
    if (end.run.last > last) {
        if (end.run.first <= last) end.run.first = last + 1;
        push_run(&replacement, end.run);
    }
    replace_runs(leaf, begin, end, &replacement);
}

static unsigned used_length_max(const struct myco_offsets *set)
{
    return set->height ? BRANCH_FANOUT : LEAF_BYTES;
}

/* Returns the first child that ends at or after `offset`, or else the last child. */
static struct myco_offsets *child_at(const struct myco_offsets *branch, uint64_t offset)
{
    struct myco_offsets *child = branch->children;
    if (offset >= branch->last) return child + branch->used_length - 1;
    for (unsigned remaining = branch->used_length; remaining > 1; remaining -= remaining / 2)
        if (child[remaining / 2 - 1].last < offset) child += remaining / 2;
    return child;
}

static const struct myco_offsets *leaf_at(const struct myco_offsets *set, uint64_t offset)
{
    while (set->height) set = child_at(set, offset);
    return set;
}

static void erase_child(struct myco_offsets *branch, struct myco_offsets *child)
{
    myco_free(child->bytes);
    memmove(child, child + 1,
        (size_t)(&branch->children[--branch->used_length] - child) * sizeof *child);
}

/* Keeps the first `keep` ranges or children, and appends the rest to `to`, of the same height. */
static void move_tail(struct myco_offsets *from, unsigned keep, struct myco_offsets *to)
{
    if (from->height) {
        for (unsigned i = keep; i < from->used_length; i++) {
            struct myco_offsets child = from->children[i];
            MYCO_ARRAY_APPEND(to->children, to->used_length, child);
            to->count += child.count;
            to->run_count += child.run_count;
            from->count -= child.count;
            from->run_count -= child.run_count;
        }
        to->last = from->last;
        from->used_length = (uint16_t)keep;
        from->last = keep ? from->children[keep - 1].last : 0;
        return;
    }
    struct leaf_cursor cursor = {.pos = from->bytes};
    for (unsigned i = 0; i < keep; i++) cursor = next_run(from, cursor);
    struct range_change tail_removal = {.run = {cursor.run.last + 1, from->last, NULL}};
    for (unsigned i = keep; i < from->run_count; i++)
        append_run(to, (cursor = next_run(from, cursor)).run);
    change_leaf(from, &tail_removal);
}

/* Splits a child in half. An append moves only the last item, so the child stays nearly full. */
static void split_child(struct myco_offsets *branch, struct myco_offsets *child, bool is_append)
{
    struct myco_offsets sibling = {.height = child->height};
    unsigned item_count = child->height ? child->used_length : child->run_count;
    move_tail(child, is_append ? item_count - 1 : item_count / 2, &sibling);
    size_t index = (size_t)(child - branch->children) + 1;
    MYCO_ARRAY_INSERT(branch->children, branch->used_length, index, sibling);
}

/* Merges a child with the next one if both are small. Returns whether it did. */
MYCO_OPTIONAL_RESULT static bool merge_if_small(
    struct myco_offsets *branch, struct myco_offsets *left)
{
    if (left[0].used_length + left[1].used_length > used_length_max(left) * 3 / 4) return false;
    move_tail(left + 1, 0, left);
    erase_child(branch, left + 1);
    return true;
}

/* Applies the change in its leaf. An addition looks up `first` - 1, to extend an adjacent range. */
static void change_tree(struct myco_offsets *set, const struct range_change *change, bool is_append)
{
    if (!set->height) {
        change_leaf(set, change);
        return;
    }
    struct myco_offsets *child = child_at(set, change->run.first - change->is_add), before = *child;
    change_tree(child, change, is_append);
    set->count += child->count - before.count;
    set->run_count += child->run_count - before.run_count;
    if (!child->used_length) {
        erase_child(set, child);
    } else if (child->used_length > used_length_max(child)) {
        split_child(set, child, is_append);
    } else if (child->used_length < before.used_length) {
        bool merged = child > set->children && merge_if_small(set, child - 1);
        if (!merged && child + 1 < set->children + set->used_length) merge_if_small(set, child);
    }
    set->last = set->used_length ? set->children[set->used_length - 1].last : 0;
}

static void apply_range_change(struct myco_offsets *set, const struct range_change *change)
{
    bool is_append = change->run.first > set->last;
    change_tree(set, change, is_append);
    if (set->used_length > used_length_max(set)) {
        struct myco_offsets child = *set;
        set->children = myco_memdup(&child, sizeof child);
        set->used_length = 1;
        set->height++;
        split_child(set, set->children, is_append);
    }
    while (set->height && set->used_length == 1) {
        struct myco_offsets *only_child = set->children;
        *set = *only_child;
        myco_free(only_child);
    }
}

/* The common case: appends a range to the last leaf, or returns false if that is nearly full. A
 * range with a long encoding can overfill the leaf slightly, which the next change corrects. */
static bool try_fast_append(struct myco_offsets *set, struct myco_offset_run run)
{
    struct myco_offsets *leaf = set;
    while (leaf->height) leaf = &leaf->children[leaf->used_length - 1];
    if (leaf->used_length > LEAF_BYTES - 2) return false;
    uint32_t runs_before = leaf->run_count;
    append_run(leaf, run);
    for (; set != leaf; set = &set->children[set->used_length - 1]) {
        set->count += offset_run_length(run);
        set->last = run.last;
        set->run_count += leaf->run_count - runs_before;
    }
    return true;
}

void myco_offsets_free(struct myco_offsets *set)
{
    for (unsigned i = 0; set->height && i < set->used_length; i++)
        myco_offsets_free(&set->children[i]);
    myco_free(set->bytes);
    *set = (struct myco_offsets){0};
}

void myco_offsets_remove(struct myco_offsets *set, uint64_t first, uint64_t last)
{
    struct range_change change = {.run = {first ? first : 1, last, NULL}};
    while (change.run.first <= last && change.run.first <= set->last) {
        uint64_t leaf_last = leaf_at(set, change.run.first)->last;
        apply_range_change(set, &change);
        if (leaf_last >= last) return;
        change.run.first = leaf_last + 1;
    }
}

void myco_offsets_add(struct myco_offsets *set, uint64_t first, uint64_t last, void *value)
{
    if (!first) first = 1;
    if (first > last) return;
    if (first > set->last && try_fast_append(set, (struct myco_offset_run){first, last, value}))
        return;
    uint64_t leaf_last = first > set->last ? set->last : leaf_at(set, first - 1)->last;
    if (leaf_last <= last && leaf_last < set->last) { /* The range may span several leaves. */
        struct myco_offset_run next = myco_offsets_find_run(set, last);
        if (next.last == last && last < set->last) next = myco_offsets_find_run(set, last + 1);
        if (next.last > last && next.first <= last + 1 && next.value == value) last = next.last;
        myco_offsets_remove(set, first, last);
    }
    apply_range_change(set, &(struct range_change){{first, last, value}, true});
}

size_t myco_offsets_read(
    const struct myco_offsets *set, uint64_t offset, struct myco_offset_run *runs, size_t max)
{
    if (!set->used_length || offset > set->last) return 0;
    const struct myco_offsets *leaf = leaf_at(set, offset);
    struct leaf_cursor cursor = seek_run(leaf, offset);
    size_t run_count = 0;
    while (run_count < max && cursor.run.last < leaf->last)
        runs[run_count++] = (cursor = next_run(leaf, cursor)).run;
    if (run_count && runs->first < offset) runs->first = offset;
    return run_count;
}

struct myco_offset_run myco_offsets_find_run(const struct myco_offsets *set, uint64_t offset)
{
    struct myco_offset_run run = {0};
    myco_offsets_read(set, offset, &run, 1);
    return run;
}

uint64_t myco_offsets_previous(const struct myco_offsets *set, uint64_t offset)
{
    uint64_t prev_offset = 0;
    if (offset >= set->last) return set->last;
    while (set->height) {
        const struct myco_offsets *child = child_at(set, offset);
        if (child > set->children) prev_offset = child[-1].last;
        set = child;
    }
    struct leaf_cursor cursor = seek_run(set, offset);
    if (next_run(set, cursor).run.first <= offset) return offset;
    return cursor.run.last ? cursor.run.last : prev_offset;
}

uint64_t myco_offsets_at_rank(const struct myco_offsets *set, uint64_t rank)
{
    if (rank >= set->count) return 0;
    while (set->height)
        for (set = set->children; rank >= set->count; set++) rank -= set->count;
    struct leaf_cursor cursor = next_run(set, (struct leaf_cursor){.pos = set->bytes});
    for (; rank >= offset_run_length(cursor.run); cursor = next_run(set, cursor))
        rank -= offset_run_length(cursor.run);
    return cursor.run.first + rank;
}

/* Counts the members at or before `offset`. */
static uint64_t count_through(const struct myco_offsets *set, uint64_t offset)
{
    uint64_t offset_count = 0;
    if (offset >= set->last) return set->count;
    while (set->height)
        for (set = set->children; set->last <= offset; set++) offset_count += set->count;
    struct leaf_cursor cursor = next_run(set, (struct leaf_cursor){.pos = set->bytes});
    for (; cursor.run.last <= offset; cursor = next_run(set, cursor))
        offset_count += offset_run_length(cursor.run);
    return cursor.run.first <= offset ? offset_count + offset + 1 - cursor.run.first : offset_count;
}

uint64_t myco_offsets_count(const struct myco_offsets *set, uint64_t first, uint64_t last)
{
    if (first > last || first > set->last) return 0;
    return count_through(set, last) - (first > 1 ? count_through(set, first - 1) : 0);
}
