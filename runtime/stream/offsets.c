/* See offsets.h. The runs are sorted and divided into chunks, so that a change in the middle moves
 * only the runs of one chunk. Each chunk knows its number of offsets, which lets counting skip it.
 * No chunk is empty. */
#include "stream/offsets.h"

#include <string.h>

#include "base/mem.h"

#define CHUNK_RUNS 128u

struct myco__chunk {
    struct myco_run *runs;
    uint32_t size, capacity;
    uint64_t count;
};

/* The position of a run. The end of the set is {chunk_count, 0}. */
struct position {
    uint32_t chunk, run;
};

static uint64_t length(const struct myco_run *run)
{
    return run->last + 1 - run->first;
}

static uint64_t last_of(const struct myco__chunk *chunk)
{
    return chunk->runs[chunk->size - 1].last;
}

static struct myco_run *run_at(const struct myco_offsets *set, struct position at)
{
    return at.chunk < set->chunk_count ? &set->chunks[at.chunk].runs[at.run] : NULL;
}

/* Finds the first run that ends at or after `offset`. */
static struct position locate(const struct myco_offsets *set, uint64_t offset)
{
    struct position at = {0, 0};
    if (!set->chunk_count || last_of(&set->chunks[set->chunk_count - 1]) < offset)
        return (struct position){set->chunk_count, 0};
    for (uint32_t high = set->chunk_count - 1; at.chunk < high;) {
        uint32_t middle = at.chunk + (high - at.chunk) / 2;
        if (last_of(&set->chunks[middle]) < offset)
            at.chunk = middle + 1;
        else
            high = middle;
    }
    const struct myco__chunk *chunk = &set->chunks[at.chunk];
    for (uint32_t high = chunk->size - 1; at.run < high;) {
        uint32_t middle = at.run + (high - at.run) / 2;
        if (chunk->runs[middle].last < offset)
            at.run = middle + 1;
        else
            high = middle;
    }
    return at;
}

/* Returns the end of the set if `at` is its first position. */
static struct position preceding(const struct myco_offsets *set, struct position at)
{
    if (at.run) return (struct position){at.chunk, at.run - 1};
    if (!at.chunk) return (struct position){set->chunk_count, 0};
    return (struct position){at.chunk - 1, set->chunks[at.chunk - 1].size - 1};
}

/* ── Chunks ── */

static void insert_chunk(struct myco_offsets *set, uint32_t index)
{
    set->chunks = myco_realloc(set->chunks, (set->chunk_count + 1) * sizeof *set->chunks);
    struct myco__chunk *chunk = &set->chunks[index];
    memmove(chunk + 1, chunk, (set->chunk_count++ - index) * sizeof *chunk);
    *chunk = (struct myco__chunk){0};
}

static void erase_chunk(struct myco_offsets *set, uint32_t index)
{
    struct myco__chunk *chunk = &set->chunks[index];
    myco_free(chunk->runs);
    memmove(chunk, chunk + 1, (--set->chunk_count - index) * sizeof *chunk);
}

static void chunk_insert(struct myco__chunk *chunk, uint32_t index, struct myco_run run)
{
    if (chunk->size == chunk->capacity) {
        chunk->capacity = chunk->capacity ? chunk->capacity * 2 : 1;
        chunk->runs = myco_realloc(chunk->runs, chunk->capacity * sizeof run);
    }
    memmove(&chunk->runs[index + 1], &chunk->runs[index], (chunk->size++ - index) * sizeof run);
    chunk->runs[index] = run;
    chunk->count += length(&run);
}

/* Moves the runs from `index` on to the end of another chunk. */
static void move_runs(struct myco__chunk *from, uint32_t index, struct myco__chunk *to)
{
    for (uint32_t i = index; i < from->size; i++) {
        chunk_insert(to, to->size, from->runs[i]);
        from->count -= length(&from->runs[i]);
    }
    from->size = index;
}

static void merge_if_small(struct myco_offsets *set, uint32_t index)
{
    struct myco__chunk *chunk = &set->chunks[index];
    if (index + 1 >= set->chunk_count || chunk[0].size + chunk[1].size > CHUNK_RUNS / 2) return;
    move_runs(chunk + 1, 0, chunk);
    erase_chunk(set, index + 1);
}

/* ── Runs ── */

static void insert_run(struct myco_offsets *set, struct position at, struct myco_run run)
{
    if (!at.run && at.chunk && set->chunks[at.chunk - 1].size < CHUNK_RUNS) {
        at.run = set->chunks[--at.chunk].size;
    } else if (at.chunk == set->chunk_count) {
        insert_chunk(set, at.chunk);
    } else if (set->chunks[at.chunk].size == CHUNK_RUNS) {
        insert_chunk(set, at.chunk + 1);
        move_runs(&set->chunks[at.chunk], CHUNK_RUNS / 2, &set->chunks[at.chunk + 1]);
        if (at.run > CHUNK_RUNS / 2) at = (struct position){at.chunk + 1, at.run - CHUNK_RUNS / 2};
    }
    chunk_insert(&set->chunks[at.chunk], at.run, run);
    set->count += length(&run);
    set->run_count++;
}

static void resize_run(struct myco_offsets *set, struct position at, uint64_t first, uint64_t last)
{
    struct myco_run *run = &set->chunks[at.chunk].runs[at.run];
    uint64_t growth = last + 1 - first - length(run); /* Wraps around if the run shrinks. */
    run->first = first;
    run->last = last;
    set->chunks[at.chunk].count += growth;
    set->count += growth;
}

static void erase_run(struct myco_offsets *set, struct position at)
{
    struct myco__chunk *chunk = &set->chunks[at.chunk];
    struct myco_run *run = &chunk->runs[at.run];
    chunk->count -= length(run);
    set->count -= length(run);
    set->run_count--;
    memmove(run, run + 1, (--chunk->size - at.run) * sizeof *run);
    if (chunk->size)
        merge_if_small(set, at.chunk);
    else
        erase_chunk(set, at.chunk);
    if (at.chunk) merge_if_small(set, at.chunk - 1);
}

/* ── Changes ── */

void myco_offsets_free(struct myco_offsets *set)
{
    for (uint32_t i = 0; i < set->chunk_count; i++) myco_free(set->chunks[i].runs);
    myco_free(set->chunks);
    *set = (struct myco_offsets){0};
}

void myco_offsets_remove(struct myco_offsets *set, uint64_t first, uint64_t last)
{
    while (first <= last) {
        struct position at = locate(set, first);
        const struct myco_run *found = run_at(set, at);
        if (!found || found->first > last) return;
        struct myco_run run = *found;
        if (run.last > last) {
            resize_run(set, at, last + 1, run.last);
            if (run.first < first)
                insert_run(set, at, (struct myco_run){run.first, first - 1, run.value});
        } else if (run.first < first) {
            resize_run(set, at, run.first, first - 1);
        } else {
            erase_run(set, at);
        }
        first = run.last + 1;
    }
}

void myco_offsets_add(struct myco_offsets *set, uint64_t first, uint64_t last, void *value)
{
    if (first > last) return;
    myco_offsets_remove(set, first, last);
    struct position at = locate(set, first), before = preceding(set, at);
    const struct myco_run *left = run_at(set, before), *right = run_at(set, at);
    bool joins_right = right && right->first == last + 1 && right->value == value;
    if (joins_right) last = right->last;
    if (left && left->last + 1 == first && left->value == value) {
        resize_run(set, before, left->first, last);
        if (joins_right) erase_run(set, at);
    } else if (joins_right) {
        resize_run(set, at, first, last);
    } else {
        insert_run(set, at, (struct myco_run){first, last, value});
    }
}

/* ── Queries ── */

struct myco_run myco_offsets_run(const struct myco_offsets *set, uint64_t offset)
{
    const struct myco_run *run = run_at(set, locate(set, offset));
    if (!run) return (struct myco_run){0};
    return (struct myco_run){run->first > offset ? run->first : offset, run->last, run->value};
}

uint64_t myco_offsets_previous(const struct myco_offsets *set, uint64_t offset)
{
    struct position at = locate(set, offset);
    const struct myco_run *run = run_at(set, at);
    if (run && run->first <= offset) return offset;
    run = run_at(set, preceding(set, at));
    return run ? run->last : 0;
}

uint64_t myco_offsets_at_rank(const struct myco_offsets *set, uint64_t rank)
{
    if (rank >= set->count) return 0;
    const struct myco__chunk *chunk = set->chunks;
    for (; rank >= chunk->count; chunk++) rank -= chunk->count;
    const struct myco_run *run = chunk->runs;
    for (; rank >= length(run); run++) rank -= length(run);
    return run->first + rank;
}

uint64_t myco_offsets_count(const struct myco_offsets *set, uint64_t first, uint64_t last)
{
    uint64_t count = 0;
    if (first > last) return 0;
    for (struct position at = locate(set, first); at.chunk < set->chunk_count;
         at.chunk++, at.run = 0) {
        const struct myco__chunk *chunk = &set->chunks[at.chunk];
        if (count && last_of(chunk) <= last) { /* Only the first chunk can begin before `first`. */
            count += chunk->count;
            continue;
        }
        for (; at.run < chunk->size; at.run++) {
            struct myco_run run = chunk->runs[at.run];
            if (run.first > last) return count;
            if (run.first < first) run.first = first;
            if (run.last > last) run.last = last;
            count += length(&run);
        }
    }
    return count;
}
